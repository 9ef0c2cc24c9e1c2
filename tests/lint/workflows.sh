# actionlint accepts the workflows of GitHub Actions, and shellcheck the scripts in them.
# shellcheck shell=bash
need_tool actionlint
"$ACTIONLINT" .github/workflows/*.yml
