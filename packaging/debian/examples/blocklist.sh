#!/bin/sh
# Merges lists of addresses into access.deny_prefixes, and reloads the server. Run it as root:
#
#   sh blocklist.sh DOWNLOAD [FILE...]
#
# Each file has one address or prefix on each line, and comments after # or ;.
# The old list stays unless DOWNLOAD has entries and the new configuration passes `srpnode check`.
set -e
if [ $# -eq 0 ]; then
  echo "usage: sh blocklist.sh DOWNLOAD [FILE...]" >&2
  exit 2
fi

mkdir -p -m 755 /etc/srpnode.toml.d
copy=$(mktemp -d)
trap 'rm -r "$copy"' EXIT
cp -RL /etc/srpnode.toml /etc/srpnode.toml.d "$copy"

LC_ALL=C awk -v RS='[\r\n]' 'BEGIN { print "access.deny_prefixes = [" }
  { gsub(/^\357\273\277|"|[#;].*|\t[0-9]+$/, "") }  # byte order mark, quotes, comment, count
  NF { $1 = $1; print "\"" $0 "\","; entries[FILENAME]++ }
  END { print "]" }
  END { if (!entries[ARGV[1]]) { print ARGV[1] " has no entries" >"/dev/stderr"; exit 1 } }
' "$@" >"$copy/srpnode.toml.d/deny.toml"
srpnode check -c "$copy/srpnode.toml"

install -m 644 "$copy/srpnode.toml.d/deny.toml" /etc/srpnode.toml.d/deny.new
mv /etc/srpnode.toml.d/deny.new /etc/srpnode.toml.d/deny.toml
srpnode reload
