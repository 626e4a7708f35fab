# shellcheck shell=bash
cluster 2+1

# Only this process sees the wrong time.
holdfast node label "$(id_of datanode1)" --host early
halt datanode1
start LD_PRELOAD="/usr/\$LIB/faketime/libfaketimeMT.so.1" FAKETIME=+30d FAKETIME_DONT_FAKE_MONOTONIC=1 holdfast serve --config datanode1.toml
reported clock_skew early
stop $!
launch datanode1
healthy

holdfast umount /mnt/demo
holdfast image create demo/disk.img --size 1M
holdfast nbd serve demo/disk.img
holdfast client evict demo "$(query '.[0].id' client list demo)"
reported nbd_export disk.img
stop $! || true
holdfast image release demo/disk.img --yes
healthy

holdfast cluster shutdown
reported shutdown prepared
holdfast cluster shutdown --cancel
healthy
