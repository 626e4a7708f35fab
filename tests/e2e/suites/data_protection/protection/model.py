"""What the manual says that a volume contains. This module does no I/O."""

import copy
import stat
from collections import Counter
from dataclasses import dataclass, field
from pathlib import PurePath
from typing import NamedTuple, Self

from tree import ANY_ETAG, PAGE_BYTES, Node

# "user" or "group" and its number, or "directory" and its identity.
Account = tuple[str, int]
# The identity of a directory, and the name of its snapshot or schedule.
Named = tuple[int, str]
# The fields of `volume show`.
DEFAULT_SETTINGS = {
    "quota_bytes": None,
    "trash_s": 0,
    "trash_limit_bytes": 0,
    "trash_when_full": "keep",
    "change_feed": False,
}


class Amount(NamedTuple):
    size_bytes: int
    inodes: int


class BucketSettings(NamedTuple):
    is_versioned: bool = False
    # The resource that the policy lets everybody read.
    public: str | None = None


@dataclass(frozen=True)
class Snapshot:
    top: Node
    bucket: BucketSettings

    def __deepcopy__(self, _: object) -> Self:
        return self


class Deletion(NamedTuple):
    path: PurePath
    top: Node
    ancestors: list[int]


@dataclass
class Volume:
    root: Node = field(default_factory=lambda: Node(stat.S_IFDIR, 0o755))
    mode: str = "read-write"
    bucket: BucketSettings = field(default_factory=BucketSettings)
    # Only those that were set.
    settings: dict[str, object] = field(default_factory=dict)
    quotas: dict[Account, Amount] = field(default_factory=dict)
    adopted_quotas: dict[Account, Amount] = field(default_factory=dict)
    adopted_quota_bytes: object = None
    # The values are those of --keep.
    schedules: dict[Named, int] = field(default_factory=dict)
    snapshots: dict[Named, Snapshot] = field(default_factory=dict)
    holds: set[Named] = field(default_factory=set)
    trash: list[Deletion] = field(default_factory=list)

    def copy(self) -> Self:
        return copy.deepcopy(self)

    def directories(self) -> dict[int, PurePath]:
        return {node.identity: path for path, node in self.root.walk() if node.is_directory}

    def ancestors(self, path: PurePath) -> list[int]:
        return [node.identity for node in map(self.root.find, path.parents) if node]

    def link(self, path: PurePath, node: Node) -> None:
        parent = self.root[path.parent]
        if path.name in parent.entries:
            self.delete(path)
        parent.entries[path.name], parent.mtime_ns = node, None

    def create(self, path: PurePath, kind: int) -> Node:
        node = Node(kind, {stat.S_IFDIR: 0o755, stat.S_IFLNK: 0o777}.get(kind, 0o644))
        node.acl = None if kind == stat.S_IFLNK else self.root[path.parent].default_acl
        node.default_acl = node.acl if node.is_directory else None
        self.link(path, node)
        return node

    def unlink(self, path: PurePath) -> Node:
        parent = self.root[path.parent]
        parent.mtime_ns = None
        return parent.entries.pop(path.name)

    def delete(self, path: PurePath) -> None:
        node = self.unlink(path)
        if self.settings.get("trash_s"):
            self.trash.append(Deletion(path, node, self.ancestors(path)))
        self.drop_orphaned_quotas()

    def undelete(self, index: int, path: PurePath) -> None:
        top = self.trash.pop(index).top
        for node in top.links():
            if node.is_directory:
                node.mtime_ns = None
        self.link(path, top)

    def add_versions(self, versions: dict[PurePath, list[Node | None]]) -> None:
        for key, nodes in versions.items():
            self.root.versions[key] = [*nodes, *self.root.versions.get(key, [])]

    def keep_content(self, path: PurePath, offset: int) -> None:
        """Precedes a mount's change of a file's content from this offset on."""
        node = self.root[path]
        version = node.as_version()
        for nodes in self.root.versions.values():
            nodes[:] = [version if it is node else it for it in nodes]
        if self.bucket.is_versioned and (node.etag or offset < len(node.data)):
            self.add_versions({key: [version] for key, it in self.root.walk() if it is node})

    def versions_of(self, path: PurePath, is_replaced: bool = False) -> dict[PurePath, list[Node | None]]:
        """What the keys at and below a path get when a mount takes their names."""
        top = self.root.find(path) if self.bucket.is_versioned else None
        versions = {}
        for key, node in top.walk(path) if top else []:
            if node.is_file and (node.etag or key in self.root.versions or node.data):
                versions[key] = [node.as_version()] if is_replaced else [None, node.as_version()]
                # The file gets a record.
                node.etag = node.etag or ANY_ETAG
        return versions

    def may_part(self, path: PurePath) -> bool:
        """Whether a file that has arrived at or below a path may have parted from its versions. The model has no IDs."""
        older = {it.identity for nodes in self.root.versions.values() for it in nodes if it}
        return any(key in self.root.versions and it.identity in older for key, it in self.root[path].walk(path))

    def retire_object(self, key: PurePath) -> None:
        if self.root.find(key) and self.bucket.is_versioned:
            node = self.unlink(key)
            node.etag = node.etag or ANY_ETAG
            self.add_versions({key: [node]})
        elif self.root.find(key):
            self.delete(key)

    def put_object(self, key: PurePath, body: bytes) -> Node:
        former = self.root.find(key)
        self.retire_object(key)
        node, parent = self.create(key, stat.S_IFREG), self.root[key.parent]
        node.uid, node.gid = parent.uid, parent.gid
        if former:
            node.uid, node.gid, node.mode, node.acl = former.uid, former.gid, former.mode & 0o777, former.acl
        node.write(0, body)
        return node

    def delete_object(self, key: PurePath) -> None:
        self.retire_object(key)
        if self.bucket.is_versioned:
            self.root.versions.setdefault(key, []).insert(0, None)

    def drop_orphaned_quotas(self) -> None:
        present = self.directories()
        self.quotas = {key: it for key, it in self.quotas.items() if key[0] != "directory" or key[1] in present}

    def quotas_over(self, path: PurePath) -> set[Account]:
        return {("directory", it) for it in self.ancestors(path)} & self.quotas.keys()

    def current_nodes(self) -> dict[int, Node]:
        """All but those that are only older versions."""
        return {node.identity: node for _, node in self.root.walk()}

    def usage(self, account: Account) -> Amount:
        (kind, number), nodes = account, self.current_nodes()
        if kind == "directory":
            counted = [it for it in nodes[number].nodes().values() if it.identity != number]
        else:
            counted = [it for it in nodes.values() if number == (it.uid if kind == "user" else it.gid)]
        return Amount(sum(len(it.pages) for it in counted) * PAGE_BYTES, len(counted))

    def exceeded_since(self, before: "Volume") -> list[Account]:
        """The quotas that forbid the change from `before` to this state."""
        return [
            account
            for account, limits in self.quotas.items()
            if any(new > max(old, limit) for new, old, limit in zip(self.usage(account), before.usage(account), limits))
        ]

    def orphans(self) -> list[Named]:
        """The schedules and snapshots that forbid this state, because it lacks their directories."""
        present = self.directories()
        return [it for it in [*self.schedules, *self.snapshots] if it[0] not in present]

    def capture(self, path: PurePath) -> Snapshot:
        return Snapshot(copy.deepcopy(self.root[path]), self.bucket)

    def roll_back(self, path: PurePath, target: Node) -> None:
        if top := self.root.find(path):
            top.become(top, target)
        else:
            self.link(path, target.clone())
        self.drop_orphaned_quotas()

    def copy_histories(self, source: Node, top: PurePath, to: PurePath) -> None:
        """Gives the versions below `top` to the keys below `to` that have none at all."""
        for key, nodes in copy.deepcopy(source.versions).items():
            new = to / key.relative_to(top) if key.is_relative_to(top) else None
            present = new and self.root.find(new)
            if new and self.bucket.is_versioned and new not in self.root.versions and not (present and present.is_file):
                self.root.versions[new] = nodes
                for node in filter(None, nodes):
                    node.renew()

    def retire_for(self, path: PurePath, target: Node) -> None:
        """Keeps the objects that the rollback of a directory removes as older versions."""
        top, wanted = self.root[path], target.nodes()
        links = Counter(it.identity for it in self.root.links())
        for below, node in top.walk():
            new = target.find(below)
            is_restored = new == node and links[node.identity] == 1 == sum(it is new for it in target.links())
            if node.etag and node.identity not in wanted and not is_restored:
                marker = [] if new and new.is_file else [None]
                self.root.versions[path / below] = [*marker, node, *self.root.versions.get(path / below, [])]

    def doubled_keys(self) -> list[PurePath]:
        """The keys that have one file as two versions, which a hard link allows."""
        every = {key: [self.root.find(key), *nodes] for key, nodes in self.root.versions.items()}
        return [key for key, nodes in every.items() if len({it.identity for it in nodes if it}) < sum(map(bool, nodes))]

    def receive(self, base: "Volume", source: "Volume") -> None:
        self.root.become(base.root, source.root)
        self.bucket = source.bucket
        self.drop_orphaned_quotas()

    def adopt(self, source: "Volume") -> None:
        """Adds the settings of a volume with the same directories, where this one has none."""
        own = {identity: self.root[path].identity for identity, path in source.directories().items()}
        quotas = {(kind, own[it] if kind == "directory" else it): limit for (kind, it), limit in source.quotas.items()}
        self.adopted_quotas = {account: limit for account, limit in quotas.items() if account not in self.quotas}
        self.quotas |= self.adopted_quotas
        self.schedules = {(own[it], name): keep for (it, name), keep in source.schedules.items()} | self.schedules
        self.adopted_quota_bytes = None if "quota_bytes" in self.settings else source.settings.get("quota_bytes")
        self.settings = source.settings | self.settings

    def demote(self) -> None:
        self.mode = "replica"
        self.quotas = {account: it for account, it in self.quotas.items() if self.adopted_quotas.get(account) != it}
        self.settings = {key: it for key, it in self.settings.items() if it != DEFAULT_SETTINGS[key]}
        if self.settings.get("quota_bytes") == self.adopted_quota_bytes:
            self.settings.pop("quota_bytes", None)
