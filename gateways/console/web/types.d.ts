// The JSON of the console's API. The server builds it in ../src/views.

export type Grade = "healthy" | "mending" | "danger" | "out_of_reach";

export interface Session {
  user: string;
  role: "admin" | "viewer";
  version: string;
  /** Why the last query of the cluster failed. */
  outage: string | null;
  health: {
    cluster: string;
    security: string;
    time_ms: number;
    grade: Grade;
    title: string;
    meaning: string;
    problems: number;
    tasks: number;
  };
}

/** The session of an S3 key. */
export interface KeySession {
  key: string;
  endpoint: string | null;
  /** Present after a login at an issuer. */
  roles?: ObjectRole[];
}

export interface ObjectRole {
  name: string;
  until_s: number;
}

/** The proof of a login at an issuer. */
export interface Code {
  issuer: string;
  code: string;
  verifier: string;
  redirect: string;
}

/** A request for the console's server to presign. */
export interface S3Request {
  method: "GET" | "HEAD" | "PUT" | "POST" | "DELETE";
  bucket?: string;
  key?: string;
  query?: Record<string, string>;
  share_s?: number;
}

/** A row of the object browser. */
export interface Entry {
  kind: "bucket" | "folder" | "object" | "marker";
  key: string;
  size: number;
  time_ms: number;
  version: string;
  is_latest: boolean;
}

export interface Space {
  used_bytes: number;
  available_bytes: number;
  total_bytes: number;
}

export interface Overview {
  space: Space;
  nodes: number;
  online_nodes: number;
  disks: number;
  healthy_disks: number;
  volumes: number;
  data_bytes: number;
  inodes: number;
}

/** Each pair is for reads and writes: bytes per second, and microseconds. */
export interface Point {
  time_ms: number;
  throughput: [number, number];
  latency: [number | null, number | null];
}

export interface Traffic {
  end_ms: number;
  gap_ms: number;
  points: Point[];
}

/** `spare` is null for unreadable data. */
export interface Cell {
  parity: number;
  spare: number | null;
  chunks: number;
  bytes: number;
}

export interface Volume {
  id: number;
  name: string;
  state: string;
  code: string;
  used_bytes: number;
  available_bytes: number;
  quota_bytes: number;
  inodes: number;
  tolerance: string | null;
  spare: number | null;
  is_degraded: boolean;
  lag_s: number | null;
  is_late: boolean;
}

export interface VolumeDetails extends Volume {
  created_ms: number;
  failure_domain: string | null;
  is_limited_by_metadata: boolean;
  has_backups: boolean;
  compression: string;
  is_encrypted: boolean;
  classes: number;
  metanodes: number[];
  leader: number;
  /** Rises with each change of the volume's table; 0 without a leader. */
  applied: number;
}

/** A limit of 0 is none. */
export interface Protection {
  mode: string;
  trash_s: number;
  trash_limit_bytes: number;
  trash_items: number;
  trash_bytes: number;
  purge_rules: { path: string; unused_s: number }[];
  object_locks: number;
  read_bytes_per_s: number;
  write_bytes_per_s: number;
  operations_per_s: number;
}

export interface Rows {
  problems: { text: string; grade: Grade; volume: string | null; host: string | null };
  hosts: {
    host: string;
    zone: string;
    rack: string;
    roles: string;
    health: string;
    nodes: number;
    online_nodes: number;
    maintenance_s: number;
    disks: number;
    space: Space;
  };
  nodes: {
    id: number;
    name: string;
    role: string;
    part: string | null;
    host: string;
    address: string;
    health: string;
    state: string;
    silent_s: number;
    protocol_level: number | null;
  };
  disks: {
    id: number;
    name: string;
    host: string;
    node: number;
    label: string | null;
    path: string | null;
    device: string | null;
    serial: string | null;
    health: string;
    state: string;
    used_bytes: number;
    space: Space;
    read_bytes_per_s: number | null;
    write_bytes_per_s: number | null;
    latency_us: number | null;
    can_drain: boolean;
  };
  stores: {
    name: string;
    url: string | null;
    state: string;
    remark: string | null;
    objects: number;
    stored_bytes: number;
  };
  classes: {
    name: string;
    store: string | null;
    label: string | null;
    code: string;
    counted_in: string | null;
    logical_bytes: number;
    stored_bytes: number;
    move_to: string | null;
    after_s: number;
  };
  volumes: Volume;
  replications: {
    peer: string;
    is_incoming: boolean;
    synced_ms: number;
    lag_s: number;
    max_lag_s: number;
    is_late: boolean;
  };
  snapshots: { name: string; path: string; origin: string; created_ms: number; held_bytes: number };
  usage: { name: string; group: number; bytes: number; inodes: number };
  files: { path: string; class: string; uid: number; size_bytes: number; used_ms: number };
  quotas: {
    kind: string;
    name: string;
    state: string;
    used_bytes: number;
    limit_bytes: number;
    used_inodes: number;
    limit_inodes: number;
  };
  backups: {
    volume: string;
    store: string;
    state: string;
    period_s: number;
    age_s: number | null;
    kept: number;
    stored_bytes: number;
  };
  loads: {
    volume: string;
    client: number | null;
    host: string;
    user: string;
    program: string;
    directory: string | null;
    operations_per_s: number;
    read_bytes_per_s: number;
    write_bytes_per_s: number;
    latency_us: number;
  };
  clients: {
    id: number;
    volume: string;
    mount: string;
    credential: string | null;
    since_ms: number;
    protocol_level: number | null;
    cache_group: string | null;
    cache_trouble: string | null;
    local_bytes: number | null;
    peer_bytes: number | null;
    datanode_bytes: number | null;
  };
  tasks: {
    name: string;
    kind: string;
    source: string;
    state: string;
    progress: string;
    moved: number;
    slots: number;
    begun_ms: number;
    ended_ms: number;
  };
  duties: {
    duty: string;
    scope: string;
    state: string;
    success_age_s: number | null;
    error: string | null;
    error_age_s: number | null;
  };
  audit: { time_ms: number; actor: string; address: string; action: string; result: string; source: string };
}

export interface Page<Row> {
  rows: Row[];
  page: number;
  size: number;
  matching: number;
  total: number;
  /** Why the list is incomplete. */
  note?: string | null;
  /** The volume sleeps, and was not asked. */
  asleep?: boolean;
}

/** The response to a GET, by its name. */
export type Responses = { [Name in keyof Rows]: Page<Rows[Name]> } & {
  session: Session;
  overview: Overview;
  traffic: Traffic;
  redundancy: { cells: Cell[]; unknown_volumes: number };
  volume: VolumeDetails;
  protection: Protection | { asleep: true };
};

export type Action =
  | { action: "create_volume"; name: string; code: string; quota_bytes: number; compression: string }
  | { action: "take_snapshot"; volume: string; name: string }
  | { action: "drain_disk"; disk: number };

/** What an element can contain. A string is always text. */
export type Child = Node | string | number | false | null | undefined | Child[];

export interface View {
  title: string;
  actions?: Child;
  content: Child;
}
