# The list of files that the linters skip only shrinks: each entry exists, and is in every earlier version of the list.
# shellcheck shell=bash
if [ "$(project_git rev-parse --is-shallow-repository)" = true ]; then
  echo "the clone lacks the history of $EXEMPT_LIST; git fetch --unshallow gets it"
  exit 77
fi
status=0
if grep -vxFf <(project_files | tr '\0' '\n') "$EXEMPT_LIST"; then
  echo "the files above no longer exist: remove them from $EXEMPT_LIST"
  status=1
fi
for commit in $(project_git log --format=%h --diff-filter=AM -- "$EXEMPT_LIST"); do
  grep -vxFf <(project_git show "$commit:$EXEMPT_LIST") "$EXEMPT_LIST" || continue
  echo "the files above were not exempt in $commit: remove them from $EXEMPT_LIST, and fix what the linters find"
  exit 1
done
exit "$status"
