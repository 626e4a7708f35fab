//! Rate limits, in virtual time.

use crate::cluster::{Cluster, in_virtual_time};
use crate::scenarios::{create, mount, read, write};
use holdfast_client::RateLimits;
use tokio::time::Instant;

#[test]
fn each_limit_sets_the_pace_and_the_session_outlasts_long_delays() {
    in_virtual_time(async {
        let fs = mount(&Cluster::new(1, 0), "limited").await;
        let (_, file) = create(&fs, "file").await;
        fs.set_rate_limits(RateLimits { read_bytes_per_s: 5, write_bytes_per_s: 1, operations_per_s: 10 });
        let mut last = Instant::now();
        let mut lap_s = || (std::mem::replace(&mut last, Instant::now()).elapsed().as_millis() + 500) / 1000;
        for _ in 0..3 {
            write(&fs, file, 0, &"x".repeat(20)).await.unwrap();
            assert!(fs.session_lease().is_some());
        }
        fs.fsync(file).await.unwrap();
        assert_eq!(lap_s(), 40);
        for _ in 0..3 {
            assert_eq!(read(&fs, file).await.len(), 20);
        }
        assert_eq!(lap_s(), 8);
        for name in 0..50 {
            create(&fs, &name.to_string()).await;
        }
        assert_eq!(lap_s(), 5);
    });
}
