#!/bin/bash
# The manual's examples for modes, quotas, the trash, snapshots and the change feed.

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

follow docs/volumes.md#modes
stop_all
