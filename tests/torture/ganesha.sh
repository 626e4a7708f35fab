# shellcheck shell=bash
# NFS-Ganesha exports the volume, and libnfs writes and reads. The server's handles outlive the kernel's caches.
cat > "$LOCAL/config" <<END
NFS_CORE_PARAM { Protocols = 4; Enable_RQUOTA = false; Enable_NLM = false; }
NFSV4 { Graceless = true; RecoveryRoot = "$LOCAL"; }
EXPORT { Export_Id = 1; Path = "$PWD"; Pseudo = /volume; Access_Type = RW; Squash = None; SecType = sys; FSAL { Name = VFS; } }
END
url() { echo "nfs://127.0.0.1/volume/$1?version=4"; }
ganesha.nfsd -F -f "$LOCAL/config" -L "$LOCAL/log" -p "$LOCAL/pid" > /dev/null 2>&1 &
server=$!
trap 'kill $server; wait' EXIT
mkdir -p a/b
until nfs-ls "$(url a)" 2> /dev/null; do kill -0 $server; sleep 0.2; done
head -c 3000 /dev/urandom > "$LOCAL/small"
head -c 20M /dev/urandom > a/b/large
nfs-cp "$LOCAL/small" "$(url a/b/small)"
cmp "$LOCAL/small" a/b/small
for file in large small large; do
    echo 2 > /proc/sys/vm/drop_caches
    nfs-cat "$(url a/b/$file)" > "$LOCAL/read"
    cmp "$LOCAL/read" a/b/$file
done
