# shellcheck shell=bash
# All operations, on files and in pieces of four sizes, with and without msync. Four at a time.
if [ -n "$WHOLE" ]; then seeds=16 operations=100000; else seeds=2 operations=1500; fi
files=(262144 16384 10485760 1048576)
pieces=(65536 5000 131072 32768)
aligns=(1 1 1 4096)
lazy=(false true true)
for seed in $(seq $seeds); do
    shape=$((seed % 4))
    file=${files[shape]} piece=${pieces[shape]} align=${aligns[shape]} is_lazy=${lazy[seed % 3]}
    cat > "$LOCAL/$seed" <<END
flen = $file
nomsyncafterwrite = $is_lazy
[opsize]
max = $piece
min = $align
align = $align
[weights]
# Where it aligns, fsx comes to allocate zero bytes, which every file system refuses.
posix_fallocate = $((align == 1))
$(printf '%s = 10\n' read write mapread mapwrite)
$(printf '%s = 1\n' close_open invalidate truncate fsync fdatasync punch_hole sendfile posix_fadvise copy_file_range)
END
done
seq $seeds | xargs -P 4 -I {} fsx -f "$LOCAL/{}" -S {} -N $operations -P "$LOCAL" file-{}
