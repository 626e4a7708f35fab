"""Lifecycle sweeps that take several slices. With a short day, a slice has 256 versions."""

from support import Bucket, Cluster, until

PAST = {"Status": "Enabled", "Expiration": {"Date": "2020-01-01T00:00:00Z"}}


def test_another_gateway_continues_a_sweep_after_its_last_key(tmp_path):
    with Cluster(tmp_path, "--asyncdirs") as cluster:
        logs = cluster.mount / "logs"
        logs.mkdir()
        for name in [*(f"logs/{number:04}" for number in range(1100)), "kept", "m", "tmp", "tmp2", "z"]:
            (cluster.mount / name).touch()
        demo = Bucket(cluster.gateway.client(), "demo")
        rules = [PAST | {"Filter": {"Prefix": prefix}} for prefix in ("tmp", "logs/05", "logs/")]
        demo.put_bucket_lifecycle_configuration(LifecycleConfiguration={"Rules": rules})
        first = cluster.serve(HOLDFAST_S3_DAY="1s")
        until(lambda: not (logs / "0300").exists())
        first.process.kill()
        assert (cluster.mount / "tmp").exists()

        # For this gateway, a claim lasts five seconds, and the next sweep is five minutes away.
        (logs / "0000").touch()
        cluster.serve(HOLDFAST_S3_DAY="2h")
        until(lambda: not (cluster.mount / "tmp").exists() and not (cluster.mount / "tmp2").exists())
        assert demo.names() == ["kept", "logs/0000", "m", "z"]
