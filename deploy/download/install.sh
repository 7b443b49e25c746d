#!/bin/sh
# Installs FerroMQ from its release files. Run it with --help for the options.
# The outer braces make the shell read the whole script first, so a truncated download runs nothing.
{
set -eu

# The copy of this script that is attached to a release has the address of that release here.
release_url=''

usage() {
  cat <<END
Installs FerroMQ, with its manual pages and shell completions.

Usage: sh install.sh [--prefix FOLDER] [--from SOURCE]

Options:
  --prefix FOLDER  Install the program as FOLDER/bin/ferromq, and the other
                   files under FOLDER/share [default: ~/.local]
  --from SOURCE    The folder or URL that has the release files, or the path or
                   URL of one archive. SHA256SUMS must be beside the archive.
                   [default: the folder of this script${release_url:+, then $release_url}]
  -h, --help       Print help
END
}

fail() {
  printf 'install.sh: %s\n' "$1" >&2
  exit "${2:-1}"
}

has() { command -v "$1" >/dev/null 2>&1; }

parse_arguments() {
  prefix=${HOME:+$HOME/.local} from=''
  while [ $# -gt 0 ]; do
    case $1 in
      -h | --help) usage && exit ;;
      --prefix=* | --from=*) option=${1%%=*} value=${1#*=} ;;
      --prefix | --from) option=$1 value=${2:-} && [ $# -gt 1 ] && shift ;;
      *) fail "unknown argument '$1'; see --help" 2 ;;
    esac
    shift
    [ -n "$value" ] || fail "$option needs a value; see --help" 2
    # The shell does not expand the tilde in --prefix=~/x.
    case $value in
      \~ | \~/*) value=$HOME${value#?} ;;
      /* | http://* | https://*) ;;
      *://*) fail "$option does not accept '$value'; the URL of a source starts with http:// or https://" 2 ;;
      *) value=$PWD/$value ;;
    esac
    if [ "$option" = --prefix ]; then prefix=$value; else from=$value; fi
  done
  case $prefix in
    /*) prefix=${prefix%/} ;;
    *) fail "name a folder to install into with --prefix" 2 ;;
  esac
}

detect_platform() {
  system=$(uname -s) cpu=$(uname -m)
  # A shell that runs under Rosetta reports x86_64 on Apple silicon.
  if [ "$system $cpu" = 'Darwin x86_64' ] && [ "$(sysctl -n hw.optional.arm64 2>/dev/null)" = 1 ]; then
    cpu=arm64
  fi
  case "$system $cpu" in
    'Linux x86_64') platform=linux-x86_64 ;;
    'Linux aarch64' | 'Linux arm64') platform=linux-arm64 ;;
    'Darwin arm64') platform=macos-arm64 ;;
    *) fail "there is no build for $system on $cpu, only for Linux on x86-64 and arm64, and for macOS on Apple silicon" ;;
  esac
}

is_unpacked_archive() { [ -f "$1/THIRD-PARTY-LICENSES" ] && [ -d "$1/bin" ]; }

choose_default_source() {
  # With `curl | sh`, $0 is the shell, and the current folder is not a source.
  if [ "${0##*/}" = install.sh ]; then
    from=$(CDPATH='' cd -- "$(dirname -- "$0")" && pwd)
    if [ -z "$release_url" ] || is_unpacked_archive "$from"; then return; fi
    for file in "$from"/ferromq-*-"$platform".tar.gz; do
      if [ -f "$file" ] && [ -f "$from/SHA256SUMS" ]; then return; fi
    done
  fi
  from=$release_url
  [ -n "$from" ] || fail "name the folder or URL of the release files with --from" 2
}

# fetch NAME   copies a file from $from to $work.
fetch() {
  case $from in
    http://* | https://*)
      if has curl; then
        curl --fail --silent --show-error --location --proto-redir "=https,${from%%:*}" --connect-timeout 30 \
          --speed-limit 1 --speed-time 60 --output "$work/$1" "$from/$1"
      elif has wget; then
        wget -q -T 60 -t 1 -O "$work/$1" "$from/$1"
      else
        fail "a download needs curl or wget; install one of them"
      fi || fail "cannot download $from/$1; check the address and the connection, and try again"
      ;;
    *)
      [ -f "$from/$1" ] || fail "$from/$1 does not exist; name the folder or URL of the release files with --from"
      ln -s "$from/$1" "$work/$1"
      ;;
  esac
}

# verify FOLDER LIST   checks the files in a folder against a list of checksums.
verify() {
  if has sha256sum; then
    (cd "$1" && sha256sum -c "$2") >/dev/null 2>&1
  elif has shasum; then
    (cd "$1" && shasum -a 256 -c "$2") >/dev/null 2>&1
  else
    fail "the checksums need sha256sum or shasum; install one of them"
  fi
}

# Fetches, verifies and unpacks this platform's archive, and sets $files to its folder.
unpack_archive() {
  archive=''
  case $from in
    *.tar.gz) archive=${from##*/} from=${from%/*} ;;
    *) from=${from%/} ;;
  esac
  case $archive in
    '' | ferromq-*-"$platform".tar.gz) ;;
    *) fail "$archive is not the archive for this machine; use ferromq-VERSION-$platform.tar.gz" ;;
  esac
  fetch SHA256SUMS
  grep -E "^[0-9a-f]{64} [ *]ferromq-[0-9A-Za-z.+-]+-$platform\.tar\.gz\$" "$work/SHA256SUMS" |
    awk -v name="$archive" 'name == "" || substr($0, 67) == name' >"$work/checksum"
  case $(($(wc -l <"$work/checksum"))) in
    0) fail "$from/SHA256SUMS does not list ${archive:-an archive for $platform}" ;;
    1) archive=$(cut -c 67- "$work/checksum") ;;
    *) fail "$from has several versions for $platform; name one archive with --from" ;;
  esac
  printf 'Fetching %s\n' "$from/$archive"
  fetch "$archive"
  verify "$work" checksum || fail "$archive does not match its checksum in SHA256SUMS; download both again"
  tar -xzf "$work/$archive" -C "$work" || fail "cannot unpack $archive in $work; set TMPDIR to a folder with more space"
  files=$work/${archive%.tar.gz}
}

cannot_write() { fail "cannot write to $1; check its permissions and free space, or choose another folder with --prefix"; }

# The new program is tried in the folder of the old one, and a rename replaces the old one even while it runs.
install_files() {
  { cp "$files/bin/ferromq" "$staging/ferromq" && chmod 755 "$staging/ferromq"; } || cannot_write "$prefix/bin"
  version=$("$staging/ferromq" --version </dev/null) ||
    fail "the new program does not run on this machine, so $program is unchanged; if $prefix is mounted with noexec, choose another --prefix, or else build FerroMQ from source"
  {
    mkdir -p "$prefix/share/doc/ferromq" &&
      cp -Rf "$files/share/." "$prefix/share" &&
      (cd "$files" && cp -f README.md LICENSE NOTICE THIRD-PARTY-LICENSES "$prefix/share/doc/ferromq")
  } || cannot_write "$prefix/share"
  mv -f "$staging/ferromq" "$program" || cannot_write "$prefix/bin"
  printf 'Installed %s as %s\n' "$version" "$program"
}

explain_path() {
  found=$(command -v ferromq) || found=''
  # An entry of PATH may end with a slash.
  [ "$(printf %s "$found" | tr -s /)" != "$(printf %s "$program" | tr -s /)" ] || return 0
  if [ -n "$found" ]; then
    printf 'The command ferromq still runs %s, because PATH leads there first.\n' "$found"
  else
    printf '%s is not on your PATH.\n' "$prefix/bin"
  fi
  quoted="'$(printf '%s\n' "$prefix/bin" | sed "s/'/'\\\\''/g")'"
  case ${SHELL:-} in
    */fish) printf 'Run this command:\n  fish_add_path --move %s\n' "$quoted" ;;
    *) printf "Run this command, and add it to your shell's startup file:\n  export PATH=%s:\"\$PATH\"\n" "$quoted" ;;
  esac
}

parse_arguments "$@"
detect_platform
[ -n "$from" ] || choose_default_source
program=$prefix/bin/ferromq work='' staging=''
[ ! -d "$program" ] || fail "$program is a folder; remove it, or choose another --prefix"
trap 'rm -rf ${work:+"$work"} ${staging:+"$staging"}' EXIT
trap 'exit 1' HUP INT TERM
{ mkdir -p "$prefix/bin" && staging=$(mktemp -d "$prefix/bin/.ferromq.XXXXXX"); } || cannot_write "$prefix/bin"
if is_unpacked_archive "$from"; then
  files=$from
  verify "$files" SHA256SUMS || fail "the files in $files do not match their checksums; unpack the archive again"
else
  work=$(mktemp -d "${TMPDIR:-/tmp}/ferromq.XXXXXX") || fail "cannot make a temporary folder; set TMPDIR to a writable folder"
  unpack_archive
fi
install_files
explain_path
}
