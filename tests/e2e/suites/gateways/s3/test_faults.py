"""Two gateways and a mount that race, and processes that die."""

import http.client
import itertools
import os
import random
import signal
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from support import MIB, short_or_long, until


def test_one_of_a_hundred_conditional_puts_wins(cluster, demo):
    gateways, barrier = [cluster.gateway, cluster.serve()], threading.Barrier(101)

    def create(number):
        if number < 100:
            request = gateways[number % 2].begin("PUT", "/demo/once", {"If-None-Match": "*", "Content-Length": "1"})
            barrier.wait()
            request.send(bytes([number]))
            return request.getresponse().status
        barrier.wait()
        try:
            with (cluster.mount / "once").open("xb") as file:
                file.write(bytes([number]))
        except FileExistsError:
            return 412
        return 200

    with ThreadPoolExecutor(101) as pool:
        statuses = list(pool.map(create, range(101)))
        assert sorted(statuses) == [200] + [412] * 100
        assert demo.get("once") == bytes([statuses.index(200)])
        # Again without the mount, which usually wins.
        demo.delete_object(Key="once")
        barrier = threading.Barrier(100)
        assert sorted(pool.map(create, range(100))) == [200] + [412] * 99


@pytest.mark.long
def test_no_get_mixes_two_contents(cluster, demo):
    gateways, path, size = [cluster.gateway, cluster.serve()], cluster.mount / "mix/key", 600_000
    demo.put("mix/key", bytes(size))

    def write_and_read(number):
        if number % 3 == 2:
            path.with_name(str(number)).write_bytes(bytes([number]) * size)
            path.with_name(str(number)).rename(path)
        else:
            assert gateways[number % 3].send("PUT", "/demo/mix/key", bytes([number]) * size).status == 200
        return all(
            data == data[:1] * size
            for data in (gateways[number % 2].send("GET", "/demo/mix/key").body, path.read_bytes())
        )

    with ThreadPoolExecutor(8) as pool:
        assert all(pool.map(write_and_read, range(short_or_long(30, 90))))


def test_a_get_fails_if_a_mount_writes_to_the_file_meanwhile(cluster):
    with (cluster.mount / "changing").open("wb", buffering=0) as file:
        file.truncate(200 * MIB)
        response = cluster.gateway.begin("GET", "/demo/changing", {}).getresponse()
        file.write(b"new")
        with pytest.raises(http.client.IncompleteRead):
            response.read()


@pytest.mark.long
def test_an_interrupted_put_keeps_the_old_object_and_frees_its_space(cluster, bucket):
    def used_bytes():
        return cluster.ask("volume", "show", bucket.name)["used_bytes"]

    gateway = cluster.serve()
    bucket.put("k", b"old")
    for client_dies in (True, False):
        request = gateway.begin("PUT", f"/{bucket.name}/k", {"Content-Length": str(20 * MIB)})
        request.send(bytes(10 * MIB))
        until(lambda: used_bytes() > MIB)
        (request.close if client_dies else gateway.process.kill)()
        until(lambda: used_bytes() == 4096)
        assert (bucket.names(), bucket.get("k")) == (["k"], b"old")


def test_acknowledged_objects_survive_a_gateway_the_leader_and_two_datanodes(cluster, bucket):
    doomed, numbers, acknowledged, stop = cluster.serve(), itertools.count(), [], threading.Event()

    def content(number):
        return random.Random(number).randbytes([100, 5000, 200_000, MIB][number % 4])

    def upload(gateway):
        while not stop.is_set():
            number = next(numbers)
            assert gateway.send("PUT", f"/{bucket.name}/{number % 5}/{number}", content(number)).status == 200
            acknowledged.append(number)

    with ThreadPoolExecutor(6) as pool:
        uploads = [pool.submit(upload, gateway) for gateway in [doomed, cluster.gateway] * 3]
        try:
            until(lambda: len(acknowledged) > 30)
            volume = cluster.ask("volume", "show", bucket.name)
            leader = next(it["address"] for it in volume["metanodes"] if it["node"] == volume["leader_node"])
            doomed.process.kill()
            for process in cluster.ready["processes"]:
                if process["address"] == leader or (process["role"] == "datanode" and process["index"] < 2):
                    os.kill(process["pid"], signal.SIGKILL)
            before = len(acknowledged)
            until(lambda: len(acknowledged) > before + 30)
        finally:
            stop.set()
    assert [upload.exception() for upload in uploads[1::2]] == [None] * 3
    fresh, present = cluster.serve(), {int(key.split("/")[1]): key for key in bucket.names()}
    assert set(acknowledged) <= set(present)
    assert all(fresh.send("GET", f"/{bucket.name}/{key}").body == content(number) for number, key in present.items())
