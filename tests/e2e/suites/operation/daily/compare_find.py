"""Compares `holdfast find` with GNU find on a generated tree and generated expressions. Usage: MOUNT SEED"""

import os
import random
import subprocess
import sys
import time

NAMES = ["a", "A.txt", "b.txt", "core", "é.o", "[x]", "two words", "new\nline", ".hidden", "-dash", "\udcff.o"]
PATTERNS = ["*.txt", "a*", "?.o", "*[0-4]", "[!a-c]*", "\\[x\\]*", "*o*e*", "core", "*", "É*", ".*"]
# No age is near the end of a minute or a day, so the start of a command does not matter.
AGES_S = [7200.5 * 60, 10.5 * 86400, 1.5 * 86400, 0.5 * 86400, -86400]


def make_tree(top, dice):
    directories, files = [top], []
    os.mkdir(top)
    for number in range(900):
        parent = top if number < 450 else dice.choice(directories)
        path = f"{parent}/{dice.choice(['', number])}{dice.choice(NAMES)}{dice.choice(['', number])}"
        if os.path.lexists(path):
            continue
        kind = dice.random()
        if kind < 0.15:
            os.mkdir(path)
            directories.append(path)
        elif kind < 0.2:
            os.symlink(dice.choice(directories), path)
        elif kind < 0.22:
            os.mkfifo(path)
        elif kind < 0.27 and files:
            os.link(dice.choice(files), path)
        else:
            with open(path, "wb") as file:
                file.truncate(dice.choice([0, 1, 512, 513, 1024, 1025, 1 << 20, (1 << 20) + 1, 5 << 30]))
            os.chmod(path, dice.choice([0o644, 0o600, 0o755, 0o666, 0o1777]))
            os.utime(path, (time.time() - dice.choice(AGES_S), time.time() - dice.choice(AGES_S)))
            files.append(path)
        os.lchown(path, dice.choice([0, 7, 8]), dice.choice([0, 50]))
    return files


def make_test(dice, files):
    sign = dice.choice(["", "+", "-"])
    return dice.choice(
        [
            [dice.choice(["-name", "-iname"]), dice.choice(PATTERNS)],
            [dice.choice(["-path", "-ipath"]), "*/" + dice.choice(PATTERNS)],
            ["-type", dice.choice(["f", "d", "l", "p", "f,l"])],
            ["-size", sign + dice.choice(["0", "1", "2", "512c", "1k", "1M", "2M", "5G"])],
            ["(", "-type", "f", dice.choice(["-mtime", "-atime"]), sign + dice.choice(["0", "1", "10", "1.2"]), ")"],
            ["-mmin", sign + dice.choice(["60", "1000"])],
            [dice.choice(["-uid", "-gid", "-links"]), sign + dice.choice(["0", "1", "2", "7"])],
            ["-perm", dice.choice(["644", "-600", "/111", "-o+w", "/u=x,o+t", "u=rw"])],
            ["-newer", dice.choice(files)],
            dice.choice([["-empty"], ["-user", "root"], ["-group", "50"], ["-true"], ["-false"]]),
        ]
    )


def make_expression(dice, files, depth):
    if depth == 0 or dice.random() < 0.2:
        return make_test(dice, files)
    left, right = (make_expression(dice, files, depth - 1) for _ in range(2))
    return dice.choice(
        [
            left + right,
            [*left, "-o", *right],
            ["!", *left],
            ["(", *left, "-o", *right, ")"],
            ["!", "(", *left, *right, ")"],
        ]
    )


def found(command):
    done = subprocess.run(command, capture_output=True, check=False, env={**os.environ, "LC_ALL": "C.UTF-8"})
    assert done.returncode == 0, (command, done.stderr)
    return sorted(done.stdout.split(b"\0"))


def main(mount, seed):
    dice, top, useful_count = random.Random(seed), f"{mount}/generated", 0
    files = make_tree(top, dice)
    for number in range(120):
        depths = dice.choice([[], [], ["-maxdepth", "1"], ["-mindepth", "2", "-maxdepth", "3"]])
        pruning = dice.choice([[], [], ["-mindepth", "1", *make_test(dice, files), "-prune", "-o"]])
        words = [*depths, *pruning, "(", *make_expression(dice, files, 3), ")", "-print0"]
        operand = dice.choice([top, top, f"{top}/", dice.choice(files)])
        expected = found(["find", operand, *words])
        if number % 4 == 0:
            address = operand.replace(mount, ":/demo")
            ours = [it.replace(b":/demo", mount.encode(), 1) for it in found(["holdfast", "find", address, *words])]
        else:
            ours = found(["holdfast", "find", operand, *words])
        # Patterns of paths see the operand as it is written.
        if number % 4 != 0 or not {"-path", "-ipath"} & set(words):
            assert ours == expected, (seed, operand, words, list(set(ours) ^ set(expected))[:5])
        useful_count += 1 < len(expected) < 800
    assert useful_count > 30, useful_count


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]))
