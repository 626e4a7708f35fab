# shellcheck shell=bash
# All cases, with every feature that Linux has.
run() {
    cat > "$LOCAL/config" <<END
[features]
posix_fallocate = {}
rename_ctime = {}
utime_now = {}
utimensat = {}
[settings]
naptime = 0.01
allow_remount = $1
expected_failures = []
[dummy_auth]
entries = [["nobody", "nogroup"], ["daemon", "daemon"]]
END
    # On the root of the volume: the path of a socket is short.
    PATH=$LOCAL:$PATH pjdfstest -c "$LOCAL/config" -s "$LOCAL" -p "$(dirname "$PWD")" "${@:2}" | grep -v ' ok$'
}
# Remounts go past the mount helper, which is not installed here. A removed file keeps a mount busy until its release, for which nobody waits.
cat > "$LOCAL/mount" <<END
#!/bin/sh
for try in \$(seq 100); do $(command -v mount) -i --options-mode ignore "\$@" && exit; sleep 0.1; done; exit 1
END
chmod +x "$LOCAL/mount"
# The cases that remount get a process of their own: another case leaves a file open for writing.
run true erofs
run false
