#!/bin/bash
# The manual's examples for block devices.

holdfast up --no-mount

follow docs/access/nbd.md#export-an-image 1
first=$!
follow docs/access/nbd.md#export-an-image 2
query '.[0].state == "exported" and .[0].used_bytes == 1048576' image list demo

follow docs/access/nbd.md#take-over-an-image 1
second=$!
follow docs/access/nbd.md#take-over-an-image 2
for fenced in "$first" "$second"; do
    if stop "$fenced"; then exit 1; fi
done

follow docs/access/nbd.md#tcp-and-tls
stop $!

follow docs/access/nbd.md#manage-images
query '. == []' image list demo/vms
stop_all
