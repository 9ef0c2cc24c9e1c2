# Fits the build into the memory of the machine. Sourced by bazel.sh.
# shellcheck shell=bash

# GCC takes up to 2,120 MiB for one file, and Bazel about 600 MiB. Both figures have a margin for the system.
_compiler_mib=2400
_others_mib=800

# _mib_of NAME: prints an entry of /proc/meminfo.
_mib_of() { awk -v name="$1:" '$1 == name { print int($2 / 1024) }' /proc/meminfo; }

# Prints the memory of the machine, or the limit of the container.
_memory_mib() {
  local mib limit
  mib=$(_mib_of MemTotal)
  limit=$(cat /sys/fs/cgroup/memory.max 2>/dev/null || true)
  if [[ $limit =~ ^[0-9]+$ ]] && ((limit >> 20 < mib)); then mib=$((limit >> 20)); fi
  echo "$mib"
}

# Prints the number of compilers that may run at the same time. Fails if not even one fits into memory and swap.
compilers_that_fit() {
  local memory swap count
  memory=$(_memory_mib)
  swap=$(_mib_of SwapTotal)
  ((memory + swap >= _compiler_mib + _others_mib)) ||
    die "cannot build with $((memory + swap)) MiB of memory and swap, because the compiler would be killed.
Use a machine with 4 GiB, add swap, or install a package that another machine has built (docs/pair/packages.md)."
  count=$(((memory - _others_mib) / _compiler_mib))
  ((count <= $(nproc))) || count=$(nproc)
  echo $((count > 1 ? count : 1))
}
