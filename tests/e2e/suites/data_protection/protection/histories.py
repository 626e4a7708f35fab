"""What the manual says that commands do to the versions of a bucket's keys. This module does no I/O."""

import copy
import dataclasses
from dataclasses import dataclass, field
from typing import Self


@dataclass
class Version:
    # None for a delete marker. Every put has a body of its own.
    body: bytes | None
    is_locked: bool = False
    # The next check fills in a None, and later ones compare it.
    id: str | None = None

    def as_new(self) -> "Version":
        return Version(self.body)


def is_below(key: str, name: str) -> bool:
    return key == name or key.startswith(f"{name}/")


@dataclass
class Histories:
    # The newest version first.
    keys: dict[str, list[Version]] = field(default_factory=dict)

    def copy(self) -> Self:
        return copy.deepcopy(self)

    def below(self, name: str) -> dict[str, list[Version]]:
        return {key: versions for key, versions in self.keys.items() if is_below(key, name)}

    def current(self, key: str) -> Version | None:
        return next((it for it in self.keys.get(key, [])[:1] if it.body is not None), None)

    def has_objects(self, name: str) -> bool:
        return any(map(self.current, self.below(name)))

    def add(self, key: str, version: Version) -> None:
        self.keys.setdefault(key, []).insert(0, version)

    def drop(self, key: str, version: Version) -> None:
        self.keys[key] = [it for it in self.keys[key] if it is not version]
        if not self.keys[key]:
            del self.keys[key]

    def copy_older(self, source: "Histories", key: str, new: str, keeps_locks: bool = False) -> None:
        """Only a key without any version gets them."""
        older = source.keys[key][bool(source.current(key)) :]
        if older and new not in self.keys:
            self.keys[new] = [dataclasses.replace(it, is_locked=it.is_locked and keeps_locks) for it in older]

    def clone(self, source: "Histories", name: str, to: str, keeps_locks: bool = False) -> None:
        for key in source.below(name):
            new = to + key.removeprefix(name)
            self.copy_older(source, key, new, keeps_locks)
            if current := source.current(key):
                self.add(new, Version(current.body, current.is_locked and keeps_locks))

    def roll_back(self, target: "Histories", name: str) -> None:
        for key in sorted(self.below(name).keys() | target.below(name).keys()):
            present, wanted = self.current(key), target.current(key)
            if key in target.keys:
                self.copy_older(target, key, key)
            if wanted and not (present and present.body == wanted.body):
                self.add(key, wanted.as_new())
            elif present and not wanted:
                self.add(key, Version(None))
