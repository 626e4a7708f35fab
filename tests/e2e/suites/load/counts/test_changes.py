"""Changes by a mount that works alone. Another mount then checks the results."""

import errno
import functools
import os
import stat
import subprocess

import pytest
from support import until

UP_OPTIONS = ["--secure"]
COUNT = 200
NAMES = [str(number) for number in range(COUNT)]
DATA = b"x" * 4000
BATCHED = 0.3 * COUNT


def write_all(directory):
    for name in NAMES:
        (directory / name).write_bytes(DATA)


def assert_written(mount, below=".", volume="demo"):
    with mount(volume=volume) as other:
        assert all((other.path / below / name).read_bytes() == DATA for name in NAMES)


def defers(mount, directory):
    before = mount.measure()["metadata mutate"]
    (directory / "probe").mkdir()
    (directory / "probe").rmdir()
    return mount.measure()["metadata mutate"] == before


def test_creates_are_batched(mount):
    with mount("asyncdirs") as it, it.at_most(BATCHED):
        write_all(it.path)
    assert_written(mount)


def test_split_is_batched_although_it_truncates_each_new_file(mount):
    with mount("asyncdirs") as it:
        with it.at_most(BATCHED):
            it.shell(f"head -c {COUNT * 4096} /dev/zero | split -b 4K")
        assert [path.stat().st_size for path in it.path.iterdir()] == [4096] * COUNT


def test_git_add_is_batched(mount):
    with mount("asyncdirs") as it:
        for name in NAMES:
            (it.path / name).write_text(name * 100)
        it.shell("git init -q; sync .")
        with it.at_most(BATCHED):
            it.shell("git add .")
    with mount() as other:
        assert other.shell("git fsck --strict --no-dangling; git ls-files | wc -l").split() == [str(COUNT)]


@pytest.mark.parametrize("options", ["-r", "-rl"])
def test_copies_and_links_of_older_files_are_batched(mount, options):
    with mount("asyncdirs") as it:
        (it.path / "tree").mkdir()
        write_all(it.path / "tree")
    with mount("asyncdirs") as it, it.at_most(BATCHED):
        it.shell(f"cp {options} tree copy")
    assert_written(mount, "copy")


def test_extended_attributes_of_new_files_are_batched(mount):
    with mount("asyncdirs") as it, it.at_most(BATCHED):
        for path in (it.path / name for name in NAMES):
            path.write_bytes(DATA)
            os.setxattr(path, "user.name", path.name.encode())
            assert os.listxattr(path) == ["user.name"]
    with mount() as other:
        assert all(os.getxattr(other.path / name, "user.name") == name.encode() for name in NAMES)


def test_an_overwrite_takes_one_request(mount):
    with mount("asyncdirs") as it:
        (it.path / "file").write_text("first")
        with it.at_most(1.1 * COUNT):
            for name in NAMES:
                (it.path / "file").write_text(name)
        with mount() as other:
            assert (other.path / "file").read_text() == NAMES[-1]


def test_a_small_file_takes_one_request_for_its_close(mount):
    with mount() as it:
        with it.at_most(2.1 * COUNT), it.counting() as grown:
            write_all(it.path)
        assert not grown["shards put"]
    assert_written(mount)


@pytest.mark.parametrize("command", ["tar -xf {0}/archive.tar", "cp -a {0}/tree/. ."])
def test_the_data_of_a_small_file_travels_with_its_attributes(mount, tmp_path, command):
    mutations = {}
    for data in [b"", DATA]:
        source = tmp_path / str(len(data))
        (source / "tree").mkdir(parents=True)
        for path in (source / "tree" / name for name in NAMES):
            path.write_bytes(data)
            os.utime(path, (7, 7))
        subprocess.run(["tar", "-cf", source / "archive.tar", "-C", source / "tree", *NAMES], check=True)
        with mount() as it:
            (it.path / source.name).mkdir()
            with it.counting() as grown:
                it.shell(f"cd {source.name}; {command.format(source)}")
            mutations[data] = grown["metadata mutate"]
    assert COUNT < mutations[DATA] <= mutations[b""] + 0.1 * COUNT
    assert_written(mount, source.name)
    with mount() as other:
        assert {(other.path / source.name / name).stat().st_mtime for name in NAMES} == {7}


@pytest.mark.parametrize(
    ("options", "is_closed", "requests"), [("asyncdirs", True, 1), ("noasyncdirs", False, 2), ("noasyncdirs", True, 3)]
)
def test_unflushed_data_and_the_rename_over_another_file_share_a_request(mount, options, is_closed, requests):
    with mount(options) as it:
        (it.path / "file").write_text("first")
        with it.at_most((requests + 0.1) * COUNT):
            for name in NAMES:
                with open(it.path / "new", "wb", buffering=0) as file:
                    file.write(name.encode())
                    if is_closed:
                        file.close()
                    (it.path / "new").rename(it.path / "file")
        with mount() as other:
            assert [(path.name, path.read_text()) for path in other.path.iterdir()] == [("file", NAMES[-1])]


def test_creates_below_a_default_acl_are_batched_and_inherit_as_synchronous_ones_do(mount):
    make = "umask 077; mkdir d; touch f d/f; ln -s f l; mkfifo p; install -m 754 /dev/null x; chmod g-w d/f"
    show = "getfacl -nR $(find . ! -type l | sort)"
    with mount("noasyncdirs") as it:
        wanted = it.shell(f"setfacl -dm u:1000:rwx,o::r .; mkdir plain; cd plain; {make}; {show}")
    with mount("asyncdirs") as it:
        with it.at_most(BATCHED):
            write_all(it.path)
        assert it.shell(f"mkdir deferred; cd deferred; {make}; {show}") == wanted
    with mount() as other:
        assert other.shell(f"cd deferred; {show}") == wanted
        assert stat.S_IMODE((other.path / "0").stat().st_mode) == 0o664


def test_creates_in_a_large_unlisted_directory_are_batched(mount):
    with mount("asyncdirs") as it:
        it.shell("seq -f old%g 5000 | xargs touch")
    with mount("asyncdirs") as it, it.at_most(15):
        write_all(it.path)
    assert_written(mount)


def test_creates_beside_and_below_quotas_are_batched_and_the_limits_hold(cluster, mount):
    cluster.ask("volume", "create", "limited")
    with mount("asyncdirs", "limited") as it:
        it.shell("mkdir free bytes inodes")
        cluster.ask("quota", "set", it.path / "bytes", "--size", "4M")
        cluster.ask("quota", "set", it.path / "inodes", "--inodes", "5")
        for name in ["free", "bytes"]:
            # The commands have recalled the mount's leases, which it then does not ask for at once.
            until(functools.partial(defers, it, it.path / name))
            with it.at_most(BATCHED):
                write_all(it.path / name)
        for fill in [lambda: write_all(it.path / "inodes"), lambda: (it.path / "bytes/large").write_bytes(DATA * 1000)]:
            with pytest.raises(OSError) as refused:
                fill()
            assert refused.value.errno == errno.EDQUOT
        assert len(os.listdir(it.path / "inodes")) == 5
        # The mount has deferred creates here, and must learn that it no longer may.
        it.shell("rm bytes/large; touch bytes/last")
        cluster.ask("quota", "set", it.path / "bytes", "--size", "4M", "--inodes", str(COUNT + 2))
        it.shell("touch bytes/fits; ! touch bytes/refused; sync bytes")
    assert_written(mount, "bytes", "limited")


def test_creates_are_batched_under_root_squash(cluster, mount, tmp_path):
    credential = tmp_path / "squashed.pem"
    cluster.ask("credential", "create", "squashed", "--volume", "demo", "--root-squash", "--out", credential)
    with mount() as it:
        os.chown(it.path, 65534, 65534)
    with mount(f"asyncdirs,credential={credential}") as it:
        with it.at_most(BATCHED):
            write_all(it.path)
        for refused in [["chown", "0", "0"], ["chgrp", "0", "0"], ["mknod", "null", "c", "1", "3"], ["touch", "../x"]]:
            assert subprocess.run(refused, cwd=it.path, capture_output=True, check=False).returncode == 1
        it.shell("sync .")
    assert_written(mount)
