"""Bytes that data loaders fetch, and requests of programs that walk a tree, through a cold mount."""

import itertools
import mmap
import os
import random

import pytest

MIB = 1 << 20
# The tree has three levels of so many subdirectories.
FAN_OUT = 6
DIRECTORIES = sum(FAN_OUT**level for level in range(4))
FILES = 3 * DIRECTORIES


@pytest.mark.parametrize(("size", "count"), [(110_000, 400), pytest.param(30_000, 1500, marks=pytest.mark.long)])
def test_shuffled_files_are_fetched_alone_and_ordered_ones_together(mount, size, count):
    with mount("asyncdirs") as it:
        for name in range(count):
            (it.path / str(name)).write_bytes(os.urandom(size))
    with mount() as it, it.counting() as grown:
        for name in random.Random(1).sample(range(count), count // 5):
            (it.path / str(name)).read_bytes()
    assert grown["shards read bytes"] <= 1.2 * size * (count // 5), grown
    with mount() as it, it.counting() as grown:
        for name in range(count // 5):
            (it.path / str(name)).read_bytes()
    # A fetch for each block of 256 KiB, and some for the short blocks at the ends of shards.
    assert grown["shards read"] <= 2 * size * (count // 5) / (MIB / 4), grown


def test_shuffled_tensors_of_a_mapping_fetch_what_is_read(mount):
    with mount() as it:
        (it.path / "model").write_bytes(os.urandom(64 * MIB))
    with mount() as it, it.counting() as grown, open(it.path / "model", "rb") as file:
        model = mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ)
        for tensor in [2, 10, 0, 14, 6, 5, 3, 8]:
            assert model[tensor * 4 * MIB : (tensor + 1) * 4 * MIB : 4096]
        model.close()
    assert 32 * MIB <= grown["shards read bytes"] <= 1.2 * grown["fuse read bytes"], grown


def make_tree(top):
    for depth in range(4):
        for names in itertools.product(map(str, range(FAN_OUT)), repeat=depth):
            directory = top.joinpath(*names)
            directory.mkdir()
            for name in "ab":
                (directory / name).touch()
            (directory / "link").symlink_to("a")


def test_walks_fetch_directories_ahead_and_one_listing_does_not(mount):
    with mount("asyncdirs") as it:
        make_tree(it.path / "tree")
    for command in ["find tree -type l -printf '%l\\n'", "ls -lR tree | grep -o 'link -> a'"]:
        with mount() as it, it.at_most(0.1 * DIRECTORIES):
            assert len(it.shell(command).splitlines()) == DIRECTORIES
    with mount() as it:
        it.shell("ls tree")
        with it.counting() as grown:
            it.shell(f"for n in $(seq 0 {FAN_OUT - 1}); do stat tree/$n/0/a; done")
        assert grown["metadata read"] >= 2 * FAN_OUT, grown
    with mount("asyncdirs") as it, it.at_most(0.2 * DIRECTORIES):
        it.shell("rm -r tree")
    with mount() as it:
        assert not os.listdir(it.path)


def test_git_status_fetches_directories_ahead(mount, tmp_path):
    git = f"git --git-dir {tmp_path}/git --work-tree ."
    with mount("asyncdirs") as it:
        make_tree(it.path / "tree")
        it.shell(f"{git} init -q; {git} add .")
    with mount() as it, it.at_most(0.2 * DIRECTORIES):
        assert len(it.shell(f"{git} status --short").splitlines()) == FILES
