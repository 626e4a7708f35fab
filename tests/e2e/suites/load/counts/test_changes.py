"""Changes by a mount that works alone."""

COUNT = 200
DATA = b"x" * 4000


def test_creates_are_batched(mount):
    with mount("asyncdirs") as it, it.at_most(0.3 * COUNT):
        for name in map(str, range(COUNT)):
            (it.path / name).write_bytes(DATA)
