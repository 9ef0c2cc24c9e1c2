# Every link to the documentation resolves, and docs/ stays within its limit of words (tests/docs/check_links.py).
# shellcheck shell=bash
status=0
project_files | /usr/bin/env python3 tests/docs/check_links.py || status=1

# A short manual gets read. To add a topic, cut another one.
words_max=35000
words=$(cat docs/*.md | wc -w)
if [ "$words" -gt "$words_max" ]; then
  echo "docs/*.md has $words words, above $words_max"
  status=1
fi
exit "$status"
