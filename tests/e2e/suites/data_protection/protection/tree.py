"""The model of a directory tree. Paths are relative to its top."""

import copy
import itertools
import stat
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import PurePath

TOP = PurePath()
PAGE_BYTES = 4096
# The ETag of a file that a mount has written, once it is a version.
ANY_ETAG = "any"
IDENTITIES = itertools.count()


@dataclass(frozen=True)
class Acl:
    """One named user. The owning group has r-x, and the other entries are in the mode."""

    uid: int
    rights: int


@dataclass
class Node:
    kind: int
    mode: int
    uid: int = 0
    gid: int = 0
    data: bytes = b""
    # The ranges that are not holes. They may overlap.
    written: tuple[range, ...] = ()
    acl: Acl | None = None
    default_acl: Acl | None = None
    xattrs: dict[str, bytes] = field(default_factory=dict)
    is_immutable: bool = False
    metadata: dict[str, str] = field(default_factory=dict)
    etag: str | None = None
    entries: dict[str, "Node"] = field(default_factory=dict)
    # Only in a volume's root: the noncurrent versions of each key, newest first. None is a delete marker.
    versions: dict[PurePath, list["Node | None"]] = field(default_factory=dict)
    # The file system chooses these. The next check fills in a None, and later ones compare it.
    mtime_ns: int | None = None
    number: int | None = field(default=None, compare=False)
    identity: int = field(default_factory=lambda: next(IDENTITIES), compare=False)

    @property
    def is_directory(self) -> bool:
        return self.kind == stat.S_IFDIR

    @property
    def is_file(self) -> bool:
        return self.kind == stat.S_IFREG

    @property
    def pages(self) -> set[int]:
        return {page for it in self.written for page in range(it[0] // PAGE_BYTES, it[-1] // PAGE_BYTES + 1)}

    def find(self, path: PurePath) -> "Node | None":
        node: Node | None = self
        for name in path.parts:
            node = node and node.entries.get(name)
        return node

    def __getitem__(self, path: PurePath) -> "Node":
        node = self.find(path)
        assert node, path
        return node

    def walk(self, path: PurePath = TOP) -> Iterator[tuple[PurePath, "Node"]]:
        yield path, self
        for name in sorted(self.entries):
            yield from self.entries[name].walk(path / name)

    def links(self) -> list["Node"]:
        """The node of each name and version. Equal trees have the same order."""
        older = [node for key in sorted(self.versions) for node in self.versions[key] if node]
        return [node for _, node in self.walk()] + older

    def nodes(self) -> dict[int, "Node"]:
        return {node.identity: node for node in self.links()}

    def write(self, offset: int, data: bytes) -> None:
        if data:
            end = offset + len(data)
            self.data = self.data[:offset].ljust(offset, b"\0") + data + self.data[end:]
            self.written += (range(offset, end),)
            self.mtime_ns = self.etag = None

    def truncate(self, size: int) -> None:
        self.data = self.data[:size].ljust(size, b"\0")
        self.written = tuple(range(it.start, min(it.stop, size)) for it in self.written if it.start < size)
        self.mtime_ns = self.etag = None

    def rights(self, user: int) -> int:
        """The rwx bits of a user whose only group has the same number."""
        mask = self.mode >> 3 & 7
        if user == self.uid:
            return self.mode >> 6 & 7
        # Linux ignores an ACL with an empty mask.
        if self.acl and mask and user == self.acl.uid:
            return self.acl.rights & mask
        if user == self.gid:
            return mask & 5 if self.acl else mask
        return self.mode & 7

    def clone(self) -> "Node":
        clone = copy.deepcopy(self)
        clone.versions = {}
        for node in clone.links():
            node.renew()
        return clone

    def as_version(self) -> "Node":
        version = self.clone()
        version.etag, version.is_immutable = self.etag or ANY_ETAG, False
        return version

    def renew(self) -> None:
        self.identity, self.number = next(IDENTITIES), None

    def become(self, base: "Node", target: "Node") -> None:
        """Changes a tree that equals `base` into `target`. What is in both keeps its inode (decision 29)."""
        own = {theirs.identity: ours for theirs, ours in zip(base.links(), self.links(), strict=True)}
        wanted = target.nodes()
        kept = {identity: own[old.identity] for identity, old in counterparts(base, target).items()}
        result = {identity: kept.get(identity) or Node(0, 0) for identity in wanted}
        for identity, node in result.items():
            model = wanted[identity]
            vars(node).update(vars(model), identity=node.identity, number=node.number)
            node.entries = {name: result[it.identity] for name, it in model.entries.items()}
            node.versions = {key: [it and result[it.identity] for it in old] for key, old in model.versions.items()}


def counterparts(base: Node, target: Node) -> dict[int, Node]:
    """The nodes of `base` that stay, by their identities in `target`."""
    old, tops = base.nodes(), {base.identity, target.identity}
    common = (old.keys() & target.nodes().keys()) - tops
    pairs = {identity: old[identity] for identity in common} | {target.identity: base}
    for _, parent in target.walk():
        for name, new in parent.entries.items() if parent.identity in pairs else []:
            replaced = pairs[parent.identity].entries.get(name)
            if replaced and all(it.is_directory and it.identity not in common for it in [replaced, new]):
                pairs[new.identity] = replaced
    return pairs
