//! Measures encoding and reconstruction of one chunk on one core, beside ISA-L (Debian's `libisal2`), and prints a table.
//!
//! Both get the same data and lose the first m data shards. Holdfast's time includes allocating the result and inverting the
//! matrix. ISA-L writes into existing buffers, from tables that are ready; its speed does not depend on the coefficients.

use std::ffi::{CStr, c_int};
use std::hint::black_box;
use std::time::{Duration, Instant};

use bytes::Bytes;
use holdfast_common::Random;
use holdfast_common::limits::CHUNK_BYTES_MAX;
use holdfast_erasure::{Geometry, encode, reconstruct};

const ROUNDS_COUNT: usize = 501;

type InitTables = unsafe extern "C" fn(c_int, c_int, *const u8, *mut u8);
type EncodeData = unsafe extern "C" fn(c_int, c_int, c_int, *const u8, *const *const u8, *const *mut u8);

fn symbol(name: &CStr) -> *mut libc::c_void {
    // SAFETY: both names end with a NUL, and the library stays loaded.
    let found = unsafe { libc::dlsym(libc::dlopen(c"libisal.so.2".as_ptr(), libc::RTLD_NOW), name.as_ptr()) };
    assert!(!found.is_null(), "ISA-L is not installed (Debian package libisal2)");
    found
}

/// A call of ISA-L that computes `rows` shards from these.
fn isal(sources: Vec<Bytes>, rows: u8) -> impl FnMut() {
    let [length, k] = [sources[0].len(), sources.len()].map(|n| c_int::try_from(n).expect("a shard is short"));
    let coefficients: Vec<u8> = (2..).take(sources.len() * usize::from(rows)).collect();
    let mut tables = vec![0; 32 * coefficients.len()];
    let mut outputs = vec![vec![0; sources[0].len()]; rows.into()];
    // SAFETY: these are the signatures in erasure_code.h, and the tables have the 32 bytes for each coefficient that it asks for.
    let encode_data = unsafe {
        let init_tables = std::mem::transmute::<*mut libc::c_void, InitTables>(symbol(c"ec_init_tables"));
        init_tables(k, rows.into(), coefficients.as_ptr(), tables.as_mut_ptr());
        std::mem::transmute::<*mut libc::c_void, EncodeData>(symbol(c"ec_encode_data"))
    };
    move || {
        let from: Vec<_> = sources.iter().map(|source| source.as_ptr()).collect();
        let to: Vec<_> = outputs.iter_mut().map(Vec::as_mut_ptr).collect();
        // SAFETY: there are k sources and `rows` outputs of this length.
        unsafe { encode_data(length, k, rows.into(), tables.as_ptr(), from.as_ptr(), to.as_ptr()) };
    }
}

/// Median rates in GB/s of data, over alternating rounds.
fn compare(contenders: [&mut dyn FnMut(); 2]) -> [f64; 2] {
    let mut timed = contenders.map(|run| (run, Vec::<Duration>::new()));
    for _ in 0..ROUNDS_COUNT {
        for (run, times) in &mut timed {
            let began = Instant::now();
            run();
            times.push(began.elapsed());
        }
    }
    timed.map(|(_, mut times)| {
        times.sort_unstable();
        f64::from(CHUNK_BYTES_MAX) / times[ROUNDS_COUNT / 2].as_secs_f64() / 1e9
    })
}

fn main() {
    // As in the `holdfast` binary: freed buffers are kept, so that the next ones cause no page faults.
    #[cfg(target_env = "gnu")]
    for parameter in [libc::M_MMAP_THRESHOLD, libc::M_TRIM_THRESHOLD] {
        // SAFETY: no other thread runs.
        unsafe { libc::mallopt(parameter, 32 << 20) };
    }
    let mut random = Random::new(1);
    let data = [(0..CHUNK_BYTES_MAX / 8).flat_map(|_| random.bits().to_le_bytes()).collect::<Bytes>()];
    println!("| Code | Operation | Holdfast, GB/s | ISA-L, GB/s | Ratio |\n|---|---|---|---|---|");
    for (k, m) in [(4_u8, 2_u8), (8, 4), (16, 4)] {
        let geometry = Geometry::recorded(k.into(), m.into(), CHUNK_BYTES_MAX, CHUNK_BYTES_MAX / u32::from(k));
        let geometry = geometry.expect("these codes exist");
        let (shards, lost) = (encode(&geometry, &data), (0..usize::from(m)).collect::<Vec<_>>());
        let mut rebuild = || {
            let mut left: Vec<_> =
                (0..).zip(&shards).map(|(index, shard)| (index >= m).then(|| shard.clone())).collect();
            reconstruct(&geometry, black_box(&mut left), &lost).expect("k shards are left");
        };
        let encoding =
            compare([&mut || drop(black_box(encode(&geometry, &data))), &mut isal(shards[..k.into()].to_vec(), m)]);
        let rebuilding = compare([&mut rebuild, &mut isal(shards[m.into()..].to_vec(), m)]);
        for (operation, [ours, theirs]) in [("encode", encoding), ("reconstruct", rebuilding)] {
            println!("| {k}+{m} | {operation} | {ours:.1} | {theirs:.1} | {:.2} |", ours / theirs);
        }
    }
}
