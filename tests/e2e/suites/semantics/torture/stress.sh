# shellcheck shell=bash
# The stressors of stress-ng that work on files, each verifying; then dbench.
for stressor in access chmod chown copy-file dentry dir dirdeep fallocate fcntl filename flock fpunch fsize hdd iomix link locka lockf \
    lockofd mknod rename seek symlink touch utime xattr; do
    stress-ng --quiet --verify --timeout 2 --temp-path . --{copy-file,fallocate,hdd,iomix}-bytes=128M --$stressor 2
done
dbench -D . -t 20 4 | grep Throughput
