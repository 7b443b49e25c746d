# shellcheck shell=bash disable=SC2154
# The cases of deploy/download/check that need no real program. It defines the variables and functions used here.

# Makes the folder VERSION with a release whose program is a shell script.
small_release() { # VERSION COMMAND [PLATFORM]
  local folder=ferromq-$1-${3:-$platform}
  mkdir -p "$1" "$folder"/{bin,share}
  printf '#!/bin/sh\n%s\n' "$2" >"$folder/bin/ferromq"
  touch "$folder"/{README.md,LICENSE,NOTICE,THIRD-PARTY-LICENSES}
  tar -czf "$1/$folder.tar.gz" "$folder"
  "$here/index" "$1" "$url/$1"
}

has_version() {
  [ "$("$installed")" = "$1" ] || fail "the installed program is not version $1"
  [ "$(ls -A "$home/.local/bin")" = ferromq ] || fail "files stay beside the program"
  [ -z "$(ls -A "temporary files")" ] || fail "temporary files stay"
}

refuses() { # MESSAGE ARGUMENT...
  if as_user sh "$here/install.sh" "${@:2}" >why 2>&1; then fail "succeeded: install.sh ${*:2}"; fi
  printed "$1"
  has_version 1
}

# Puts a `uname` and a `sysctl` on the path that report another machine.
pretend() { # SYSTEM CPU [HW.OPTIONAL.ARM64]
  # shellcheck disable=SC2016
  printf '#!/bin/sh\nif [ "$1" = -s ]; then echo %s; else echo %s; fi\n' "$1" "$2" >pretend/uname
  printf '#!/bin/sh\necho %s\n' "${3:-0}" >pretend/sysctl
  chmod +x pretend/*
  path=$WORK/pretend:$real_path
}

platform=$(grep -oE '(linux|macos)-.*' <<<"$name") real_path=$path
mkdir pretend
small_release 1 'echo 1'
small_release 2 'echo 2'
small_release broken 'exit 126'
for each in linux-x86_64 linux-arm64 macos-arm64; do small_release all "echo $each" $each; done

succeeds sh "$here/install.sh" --help
printed --prefix
for each in 'linux-x86_64 Linux x86_64' 'linux-arm64 Linux aarch64' 'macos-arm64 Darwin arm64' 'macos-arm64 Darwin x86_64 1'; do
  # shellcheck disable=SC2086
  pretend ${each#* }
  succeeds sh "$here/install.sh" --from all
  has_version "${each%% *}"
done
path=$real_path
succeeds sh -c "curl -fsS $url/2/install.sh | sh"
has_version 2
succeeds sh "$here/install.sh" --from="1/ferromq-1-$platform.tar.gz" "--prefix=~/.local"
has_version 1

# A script that ends early installs nothing, wherever it ends.
size=$(($(wc -c <2/install.sh)))
for bytes in $((size / 2)) $((size - 16)) $((size - 2)); do
  if head -c "$bytes" 2/install.sh | as_user sh >why 2>&1; then fail "the first $bytes bytes of the script succeeded"; fi
  has_version 1
done

refuses "unknown argument" --prefx x
refuses "needs a value" --prefix
refuses "does not exist" --from nowhere
refuses "cannot download" --from "$url/nowhere"
refuses "cannot download" --from "$url/cut/2"
refuses "does not run on this machine" --from broken
refuses "cannot write to" --from 2 --prefix url/prefix
# Permissions do not stop root.
if [ "$(id -u)" != 0 ]; then
  mkdir -m 555 read-only
  refuses "cannot write to" --from 2 --prefix read-only
fi

pretend FreeBSD amd64
refuses "no build for FreeBSD on amd64" --from all
pretend Darwin x86_64
refuses "no build for Darwin on x86_64" --from all
pretend Linux aarch64
refuses "not the archive for this machine" --from all/ferromq-all-macos-arm64.tar.gz
rm all/*-linux-arm64.tar.gz
"$here/index" all
refuses "does not list an archive for linux-arm64" --from all
path=$real_path

cp 1/*.tar.gz broken
"$here/index" broken
refuses "several versions" --from broken
cp 1/*.tar.gz "2/ferromq-2-$platform.tar.gz"
refuses "does not match its checksum" --from "$url/2"
printf '%064d  bin/ferromq\n' 0 >"ferromq-2-$platform/SHA256SUMS"
refuses "do not match their checksums" --from "ferromq-2-$platform"
