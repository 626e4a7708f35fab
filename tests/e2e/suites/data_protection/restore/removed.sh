# shellcheck shell=bash
# Two of three volume managers of a secure cluster are removed, one of them while it is offline.
# No command names a credential: `volmgr serve` announces it.

holdfast volmgr format --dir v1
holdfast volmgr serve --dir v1
refused 'requires a credential' holdfast volmgr list --credential none
for n in 2 3; do
    holdfast volmgr format --dir v$n --join
    holdfast security join --dir v$n
    holdfast volmgr serve --dir v$n --listen 127.0.0.$n:7400 --volmgr 127.0.0.1
    pid[n]=$!
done
holdfast volmgr add
await test -e v2/ca-keys -a -e v3/ca-keys
refused 'volume manager' holdfast credential revoke volmgr-3 --erased

# The command runs with the credential of a host that it removes, and the remaining host has none.
for n in 2 3; do holdfast credential create admin-$n --admin --out v$n/admin.pem; done
rm v1/admin.pem
stop "${pid[3]}"
holdfast volmgr remove 2 3 --credential v2/admin.pem
wait "${pid[2]}" || [ $? = 78 ]
[ -z "$(find v2 -name 'ca-keys*')" ]
for file in v{2,3}/{node,admin}.pem; do refused 'was revoked' holdfast volmgr list --credential "$file"; done
await test -e v1/admin.pem
query 'any(.name == "admin-1")' credential list
[ "$(problem ca_key_exposed 'revoke \Kvolmgr\S+')" = volmgr-3 ]
holdfast credential revoke volmgr-3 --erased
[ -z "$(problem ca_key_exposed .)" ]
stop_all

# `up` takes its removed volume managers back, also the first, and keeps a credential that works.
holdfast up --dir data --no-mount --volmgrs 3 --metanodes 1 --datanodes 2 --code 1+1
holdfast volmgr remove 2 3
stop_all
holdfast up --dir data --no-mount
query 'length == 3 and all(.part != "waiting")' volmgr list
holdfast credential create admin-1 --admin --out own.pem
mv own.pem data/volmgr/admin.pem
holdfast volmgr remove 1 2
stop_all
holdfast up --dir data --no-mount
query 'length == 3 and all(.part != "waiting")' volmgr list
stop_all
