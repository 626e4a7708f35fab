# shellcheck shell=bash
cluster 2+1

holdfast volume create deleted --code 2+1
halt volmgr1
cp -a /srv/volmgr1 copy
touch backups
printf "backup_dir = '%s/backups'\nbackup_interval = '1s'\n" "$PWD" >> volmgr1.toml
launch volmgr1
reported volmgr_backup "$(address volmgr1)"
rm backups
healthy

holdfast volume delete deleted --yes
holdfast iam set group late
holdfast volume create later --code 2+1
within 60 '[.volumes[].name] == ["demo", "later"]'
halt volmgr1
rm -r /srv/volmgr1
mv copy /srv/volmgr1
launch volmgr1
reported unknown_volume later
reported unconfirmed_volume deleted
reported lost_definitions group/late
holdfast iam delete group late
holdfast volume adopt "$(env holdfast status | grep -oP 'volume adopt \K\d+')"
holdfast volume delete deleted --force --yes
healthy

add volmgr{2,3}
holdfast volmgr add
block volmgr3
holdfast cluster set --grace 6m
reported volmgr_not_following "$(address volmgr3)"
add volmgr4
holdfast volmgr replace "$(id_of volmgr3)" --by "$(id_of volmgr4)"
healthy

holdfast volmgr backup earlier
halt volmgr{4,2,1}
env LD_PRELOAD="/usr/\$LIB/faketime/libfaketimeMT.so.1" FAKETIME=+1y FAKETIME_DONT_FAKE_MONOTONIC=1 \
    holdfast volmgr recover --dir /srv/volmgr1 --yes
launch volmgr1
reported missing_volmgrs '1 of 3'
holdfast volmgr add "$(id_of volmgr1)"
healthy

# The nodes have seen an epoch from the future, of which this restore knows nothing.
halt volmgr1
rm -r /srv/volmgr1
holdfast volmgr restore earlier --dir /srv/volmgr1 --yes
launch volmgr1
healthy
