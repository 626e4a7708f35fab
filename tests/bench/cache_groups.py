"""The readers of cache_groups.sh. Each runs in the mount `mN` of a client, and compares what it reads with the original."""

import mmap
import random
import sys
import time
from pathlib import Path

BLOCK_BYTES = 1 << 20


def require_equal(found: bytes, expected: bytes) -> None:
    if found != expected:
        sys.exit(f"{Path.cwd().name} has read wrong data")


def read(path: Path, original: Path) -> float:
    """Returns the seconds of the slowest call."""
    slowest = 0.0
    with path.open("rb", buffering=0) as file, original.open("rb", buffering=0) as expected:
        while block := expected.read(BLOCK_BYTES):
            begun = time.monotonic()
            found = file.read(BLOCK_BYTES)
            slowest = max(slowest, time.monotonic() - begun)
            require_equal(found, block)
    return slowest


def load_tensors(path: Path, original: Path) -> None:
    """Copies pieces of 8 KiB to 32 MiB out of a mapping, in the order of their names and not of their offsets."""
    with path.open("rb") as file, original.open("rb") as expected:
        mapping, chance = mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_COPY), random.Random(1)
        tensors, offset = [], 0
        while offset < len(mapping):
            tensors.append((offset, chance.choice([8 << 10, 2_359_296, 9_437_184, 32 << 20])))
            offset += tensors[-1][1]
        chance.shuffle(tensors)
        for offset, length in tensors:
            expected.seek(offset)
            require_equal(mapping[offset : offset + length], expected.read(length))


def read_epoch(directory: Path, originals: Path, epoch: str) -> None:
    names = sorted(path.name for path in originals.iterdir())
    random.Random(epoch).shuffle(names)
    for name in names[int(Path.cwd().name[1:]) - 1 :: 8]:
        require_equal((directory / name).read_bytes(), (originals / name).read_bytes())


def main(how: str, path: Path, original: Path) -> None:
    if how == "read":
        read(path, original)
    elif how == "pauses":
        print(f"  {Path.cwd().name}: the longest read took {read(path, original):.2f} s")
    elif how == "map":
        load_tensors(path, original)
    else:
        read_epoch(path, original, how)


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]), Path(sys.argv[3]))
