#!/bin/bash
# The manual's examples for modes, quotas, the trash, snapshots, the change feed and encryption.

holdfast up --mount /mnt/demo

follow docs/snapshots.md#take-a-snapshot
grep -x draft /mnt/demo/project/notes
follow docs/snapshots.md#list-and-delete
follow docs/snapshots.md#schedules

follow docs/trash.md#restore-a-tree
grep -x figures /mnt/demo/reports/2026/march
follow docs/trash.md#empty-the-trash

follow docs/quotas.md#set-a-quota
query 'length == 2' quota list demo

follow docs/change-feed.md#watch-a-directory
follow docs/change-feed.md#resume
grep -F /inbox/new changes.json

follow docs/compression.md#compress-a-volume
mkdir /mnt/demo/logs
seq 1000 > /mnt/demo/logs/today
follow docs/compression.md#compress-a-directory-or-file

follow docs/deduplication.md#run-it
follow docs/deduplication.md#schedule-it

follow docs/storage-classes.md#change-the-code
follow docs/storage-classes.md#label-disks
follow docs/storage-classes.md#move-unused-data-to-cheaper-disks
follow docs/storage-classes.md#choose-a-class-for-a-directory
follow docs/storage-classes.md#remove-a-class

follow docs/volumes.md#modes
stop_all

follow docs/encryption.md#create-an-encrypted-volume
follow docs/encryption.md#rotate-the-master-key
query '[.keys[].volumes_count] == [2, 0]' key status
stop_all
