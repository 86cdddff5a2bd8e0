#!/bin/sh
# Checks edge.yaml and documents against the policies: check.sh PATH...
# PATH is a file or a folder. POLICY_SETTINGS names a file to use instead of settings.yaml.
# conftest takes its options from the environment, such as CONFTEST_OUTPUT=junit.
set -eu
here=$(dirname "$0")
if [ $# -eq 0 ]; then
  echo "name files or folders: $0 edge.yaml documents/" >&2
  exit 2
fi

# conftest splits a file only at lines that are exactly "---", and expects one kind of line
# ending. It silently skips the documents after any other separator, although an edge reads them.
find -L "$@" -type f \( -name '*.yaml' -o -name '*.yml' \) -exec awk '
  FNR == 1 { has_crlf = 0; lf_separator = 0 }
  { crlf = sub(/\r$/, ""); has_crlf += crlf }
  FNR > 1 && (/^---[ \t]/ || /^---$/ && crlf != previous) { reject(FNR) }
  FNR > 1 && /^---$/ && !crlf && !previous { lf_separator = FNR }
  has_crlf && lf_separator { reject(lf_separator); lf_separator = 0 }
  { previous = crlf }
  function reject(line) {
    printf "%s:%d: conftest would skip the next document; write --- alone on its line, and use one kind of line ending\n", FILENAME, line
    failed = 1
  }
  END { exit failed }
' {} + >&2

exec conftest test --combine --policy "$here/rules" --data "${POLICY_SETTINGS:-$here/settings.yaml}" "$@"
