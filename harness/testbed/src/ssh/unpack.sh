# Unpacks what `labrys system install` has installed on another machine, and adapts it to this one.
#
# Usage: unpack.sh ARCHIVE FORMER_DIRECTORY DIRECTORY
set -eu
archive=$1 former=$2 directory=$3
trap 'rm -rf "$archive" "$archive.d"' EXIT
mkdir -p "$archive.d" "${directory%/*}"
cd "$archive.d"
tar -xzof "$archive"

# Scripts and configuration files name their own directory.
pattern=$(printf %s "$former" | sed 's/[][\\.*^$|]/\\&/g')
grep -rIlF -- "$former" . | while IFS= read -r file; do
    [ -L "$file" ] || sed -i "s|$pattern|$directory|g" "$file"
done

# A link may lead to a program, such as Python, that is elsewhere on this machine.
find . -type l | while IFS= read -r link; do
    target=$(readlink "$link")
    case $target in
        "$former"/*) ln -sfn "$directory${target#"$former"}" "$link" ;;
        /*) [ -e "$target" ] || ! here=$(command -v "${target##*/}") || ln -sfn "$here" "$link" ;;
    esac
done
if [ -f pyvenv.cfg ] && [ -e bin/python3 ]; then
    sed -i "s|^home = .*|home = $(dirname "$(readlink -f bin/python3)")|" pyvenv.cfg
fi

# Another node of this machine may have been faster.
mv -T "$archive.d" "$directory" || [ -d "$directory" ]
