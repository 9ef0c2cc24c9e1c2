#!/usr/bin/env bash
# Prints the manual page of a program, generated from its --help.
#
# usage: man_page.sh PROGRAM SECTION DATE SUMMARY
# PROGRAM is a path. If it has subcommands, the page includes the text of "PROGRAM help COMMAND" for each.
set -euo pipefail

program=$1 section=$2 date=$3 summary=$4
name=${program##*/}
export COLUMNS=71 # man indents the text by 7 of its 78 columns.

# Prints standard input as verbatim lines of a manual page.
literal() {
  printf '.nf\n'
  sed -e 's/\\/\\e/g' -e 's/-/\\-/g' -e "s/^[.']/\\\\\\&&/"
  printf '.fi\n'
}

# Prints the names under the titles "Commands:" and "Commands for …:".
commands_of() {
  "$program" help "$@" | sed -n '/^Commands.*:$/,/^$/s/^  \([a-z][a-z-]*\) .*/\1/p'
}

command_pages() {
  local command
  for command in $(commands_of "$@"); do
    [ "$command" != help ] || continue
    printf '.SS "%s"\n' "${*:+$* }$command"
    "$program" help "$@" "$command" | sed "/^'lamppost help' shows/d" | literal
    command_pages "$@" "$command"
  done
}

printf '.TH %s %s "%s" "%s"\n' "${name^^}" "$section" "$date" "$("$program" --version | sed -n 1p)"
printf '.SH NAME\n%s \\- %s\n' "${name//-/\\-}" "$summary"
printf '.SH DESCRIPTION\n'
"$program" --help | literal
if [[ $("$program" --help) == *$'\nCommands'* ]]; then
  printf '.SH COMMANDS\n'
  command_pages
fi
printf '.SH "SEE ALSO"\n.BR lamppost (1),\n.BR lamppost\\-kv (8),\n.BR lamppost\\-rpc (8)\n'
