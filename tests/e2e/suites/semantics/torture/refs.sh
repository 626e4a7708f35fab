# shellcheck shell=bash
# 10,000 loose refs of git are made, listed, packed and checked.
export GIT_CONFIG_GLOBAL=/dev/null
git init -q -b main
git -c user.name=Tester -c user.email=tester@example.invalid commit -q --allow-empty -m First
seq 10000 | sed "s|.*|create refs/tags/& $(git rev-parse HEAD)|" | git update-ref --stdin
git tag | tee "$LOCAL/loose" | wc -l | grep -x 10000
git pack-refs --all
git tag | cmp - "$LOCAL/loose"
git fsck --strict
