# Removes older uploads: other versions of each of FILES, and whatever no run has used for a week.
# An upload is named NAME-STAMP, with a stamp of 16 digits.
#
# Usage: prune.sh WORKING_DIRECTORY RUN_DIRECTORY FILES...
cd "$1" || exit
run=$2
shift 2
touch -c "$@"
# Another run may be using them.
for node in "$PWD"/runs/*/*/; do
    case $node in "$run"/*) ;; *) [ ! -d "$node" ] || [ -e "$node/ended.txt" ] || exit 0 ;; esac
done
for upload in "$PWD"/bin/*-???????????????? "$PWD"/installed/*-????????????????; do
    is_old=$(find "$upload" -prune -mtime +7 2> /dev/null)
    for file; do
        [ "${upload%-*}" != "${file%-*}" ] || [ "$upload" = "$file" ] || is_old=yes
    done
    [ -z "$is_old" ] || rm -rf "$upload" "$upload-crc"
done
