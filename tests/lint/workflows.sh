# actionlint accepts the workflows of GitHub Actions, and shellcheck the scripts in them.
# shellcheck shell=bash
find_actionlint || {
  status=$?
  echo "$WHY_NO_ACTIONLINT"
  exit "$status"
}
"$ACTIONLINT" .github/workflows/*.yml
