# shellcheck shell=bash
# Fills the working directory with what guest.sh needs beyond the usual image. $KERNEL is the unpacked kernel package.
PATH=$PATH:/usr/sbin
add() { xargs -r cp --parents --dereference --no-clobber -t .; }

mkdir -p bin srv/home/deploy srv/home/scripts
cp -r "$SUITE/." srv/home/scripts
cp -r "$REPOSITORY/deploy/shares" srv/home/deploy
for program in exportfs flock install ip mount.nfs mountpoint nfsdcld nsenter rpc.mountd rpc.nfsd rpcbind smbd smbpasswd; do
    cp "$(command -v $program)" bin
done
plugins=(/usr/lib/*/libnfsidmap/nsswitch.so /usr/lib/*/samba/vfs/{catia,fruit,streams_xattr,acl_xattr,shadow_copy2}.so)
printf '%s\n' "${plugins[@]}" /etc/{netconfig,protocols,services} | add
ldd bin/* "${plugins[@]}" | awk '$2 == "=>" { print $3 }' | sort -u | add

release=$(ls "$KERNEL/lib/modules")
[ -e "$KERNEL/lib/modules/$release/modules.dep" ] || depmod --basedir "$KERNEL" "$release"
# The guest loads no module on demand, and SMB needs these algorithms.
modules=(veth nfsd nfsv3 nfsv4 cifs nls_utf8 aes ccm cmac ctr ecb gcm ghash hmac md5 sha256 sha512)
modprobe --dirname "$KERNEL" --set-version "$release" --show-depends --ignore-install --all "${modules[@]}" |
    awk '$1 == "insmod" && !seen[$2]++ { print $2 }' > srv/home/modules
xargs cp -t srv/home < srv/home/modules
sed -i 's|.*/||' srv/home/modules
