#!/bin/bash
# The examples of the console's page, and its section in a host's configuration.

# log_in URL [CURL OPTION]...
log_in() {
    curl -fsS --noproxy '*' "${@:2}" "$1/api/login" --data "{\"user\": \"ops\", \"token\": \"$token\"}" | jq -e .session
}

holdfast console user add ops --users holdfast-data/console-users 2>&1 | grep 'does not exist'
follow docs/operate/console.md#start-the-console 1
cluster=$!
retry grep -F 'http://127.0.0.1:7480/#/login?link=' "/proc/$cluster/fd/1"
token=$(cd / && holdfast console user add ops | sed -n 2p)
log_in http://127.0.0.1:7480
test ! -e /etc/holdfast/console-users
stop "$cluster"
holdfast destroy --dir holdfast-data --yes
test ! -e holdfast-data

holdfast up --no-mount
follow docs/operate/console.md#start-the-console 2
retry grep -Fx 'console ready at http://127.0.0.1:7480' "/proc/$!/fd/1"
{
    follow docs/operate/console.md#users-and-roles
} > output
token=$(sed -n 2p output)
query 'map([.name, .role]) == [["ops", "admin"]]' console user list
log_in http://localhost:7480
stop $!

openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=console.example.com -out cert.pem -keyout key.pem
follow docs/operate/console.md#access-from-other-hosts
log_in https://console.example.com:7480 --cacert cert.pem --connect-to ::127.0.0.1:7480
stop $!

printf 'volmgrs = "127.0.0.1"\n[console]\n' > console.toml
start holdfast serve --config console.toml
retry log_in http://127.0.0.1:7480
stop $!
stop_all

holdfast up --no-mount --secure --dir secure
systemd-sysusers - < deploy/holdfast.sysusers
export HOLDFAST_CREDENTIAL=$PWD/secure/volmgr/admin.pem
echo 'credential = "/etc/holdfast/console.pem"' >> console.toml
env holdfast serve --config console.toml 2> waiting &
retry grep console.pem waiting
follow docs/operate/console.md#settings
retry log_in http://127.0.0.1:7480
stop $!
stop_all
