#!/usr/bin/env bash
# playground: build a page with a simulated cluster into dist/playground
#
# usage: ./run playground [--check]
# Installs Emscripten from conda-forge and esbuild from npm, and compiles the replication core to WebAssembly. Open
# dist/playground/index.html from the disk, or copy the directory to any web server. The first run takes about 5 minutes.
# docs/labs/teaching.md describes the page.
# --check only checks that the sources compile, as CI does.
# Exit status 77: a tool is not available.
source "$LAMPPOST_TOP/tools/run.d/lib/common.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/packages.sh"
source "$LAMPPOST_TOP/tools/run.d/lib/registry_tools.sh"

mode=build
if [ "${1:-}" = --check ]; then
  mode=check
  shift
fi
no_options "$0" "$@"
need_packages playground
for tool in emscripten esbuild; do
  reason=WHY_NO_${tool^^}
  "find_$tool" && continue
  echo "./run playground needs $tool: ${!reason}"
  exit 77
done
PATH=${EMSCRIPTEN%/*}:$PATH
# With -Oz, Emscripten turns inlining off. Calls to the small functions of the standard library then take more room.
flags=(-std=c++23 -Oz -finline-functions -flto -DNDEBUG -fno-exceptions -fno-rtti)
cache=$LAMPPOST_CACHE/playground-$EMSCRIPTEN_VERSION-$(cksum <<<"${flags[*]}" | cut -d" " -f1)
work=$(mktemp -d)
at_exit rm -rf "$work"
out=$LAMPPOST_TOP/dist/playground
flags+=(-isystem "$cache/include" "-ffile-prefix-map=$cache/include/=")

# Fetches Debian's source package with a private copy of apt's lists, so that the system's settings stay as they are.
fetch_abseil() {
  local file apt=(apt-get -qq -o "Dir::Etc::SourceParts=$work/apt" -o Dir::Etc::SourceList=/dev/null
    -o "Dir::State::Lists=$work/lists" -o "Dir::Cache=$work" -o "APT::Sandbox::User=$(id -un)")
  mkdir -p "$work/apt" "$work/lists/partial" "$cache/include"
  for file in /etc/apt/sources.list /etc/apt/sources.list.d/*.{list,sources}; do
    [ ! -f "$file" ] || sed 's/^Types: .*/Types: deb-src/; s/^deb /deb-src /' "$file" >"$work/apt/${file##*/}"
  done
  "${apt[@]}" update >/dev/null 2>&1 || true # Some repositories have no sources.
  (cd "$work" && "${apt[@]}" source --download-only abseil >/dev/null) ||
    die "cannot fetch the source package abseil; check that apt reaches your distribution's repository"
  tar -xf "$work"/abseil_*.orig.tar.?z -C "$cache/include" --strip-components=1 --wildcards '*/absl'
  ln -sf /usr/include/nlohmann /usr/include/xxhash.h "$cache/include/"
}

build_abseil() {
  say "compiling Abseil to WebAssembly, once"
  (
    cd "$cache/include/absl"
    find . -name '*.cc' | grep -vE 'test|benchmark|mock|fuzz|matchers|_win\b|print_hash|failure_signal|scoped_set_env|^\./(flags|random|log)/' |
      xargs -P "$(nproc)" -I{} em++ "${flags[@]}" -w -c {} -o {}.o
    find . -name '*.o' -print0 | sort -z | xargs -0 emar qcs "$work/abseil.a"
  )
  mv "$work/abseil.a" "$cache/"
}

# compile NAME FILE…: compiles the files as one, unless the cache has the result.
compile() {
  local name=$1
  shift
  printf '#include "%s"\n' tests/mutations/mutation.h "$@" | grep -v _test.cc >"$name.cc"
  if [ "$mode" = check ]; then
    em++ "${flags[@]}" -I. -DXXH_INLINE_ALL -fsyntax-only "$name.cc"
    return
  fi
  em++ "${flags[@]}" -I. -DXXH_INLINE_ALL -E -P "$name.cc" -o "$name.ii"
  cmp -s "$name.ii" "$cache/$name.ii" && return
  em++ "${flags[@]}" -I. -DXXH_INLINE_ALL -c "$name.cc" -o "$cache/$name.o"
  cp "$name.ii" "$cache/"
}

# The deliberate bugs are patches to a copy of the sources. All of them are off until a lesson switches one on.
compile_core() {
  say "compiling the core"
  cp -r --parents services clients/diagram tests/mutations playground "$work"
  cd "$work"
  patch --quiet --fuzz=0 -p1 <tests/mutations/store.patch
  bash clients/diagram/embed.sh lamppost::diagram clients/diagram/*.{css,html,js} >clients/diagram/viewer_assets.h
  compile replicator services/{clock,kv/core/{value,store,replication}}/*.cc services/common/{error,text}.cc services/storage/{coding,testing/memory_storage}.cc &
  compile diagram clients/diagram/*.cc
  wait $!
  # The page runs only clusters, so it leaves out the class Failover. core.js throws if the core calls it.
  rm services/kv/core/failover/failover.cc
  compile node services/kv/core/{failover,node}/*.cc
  compile script services/kv/core/testing/*.cc tests/mutations/{mutation,linked}.cc &
  compile playground playground/*.cc
  wait $!
}

link_core() {
  em++ -O1 -g0 "$cache"/{replicator,node,diagram,script,playground}.o "$cache/abseil.a" -o core.wasm --no-entry -sSTANDALONE_WASM -sMALLOC=emmalloc \
    -sEXPORTED_FUNCTIONS=_create,_reserve,_answer,_heap_end -sALLOW_MEMORY_GROWTH -sSTACK_SIZE=262144 -Wl,--lto-O2 \
    -sERROR_ON_UNDEFINED_SYMBOLS=0 -sWARN_ON_UNDEFINED_SYMBOLS=0
  wasm-opt -Oz --low-memory-unused --strip-debug core.wasm -o core.wasm
  cd "$LAMPPOST_TOP"
}

# A page on the disk may neither import modules nor fetch files, so one script contains the core and the lessons.
build_page() {
  rm -rf "$out"
  mkdir -p "$out"
  echo "Lamppost and Abseil (Copyright The Abseil Authors) have the first licence. The other libraries follow." |
    cat - LICENSE /usr/share/doc/{nlohmann-json3-dev,libxxhash-dev}/copyright \
      "${EMSCRIPTEN%/bin/*}/lib/emscripten-$EMSCRIPTEN_VERSION"/{LICENSE,system/lib/libc/musl/COPYRIGHT,system/lib/libcxx/LICENSE.TXT} \
      >"$out/LICENSES.txt" || complain "some licences are missing"
  zopfli "$work/core.wasm"
  NODE_PATH=$work "$ESBUILD" playground/main.js --bundle --minify --charset=utf8 --loader:.txt=text --loader:.gz=binary --log-level=warning --outfile="$out/playground.js"
  cat clients/console/console.css clients/diagram/{drawing,marks}.css playground/playground.css |
    "$ESBUILD" --loader=css --minify --charset=utf8 --log-level=warning >"$out/playground.css"
  sed -e '/<!--files-->/r playground/head.html' -e '/<!--files-->/,/main\.js/d' -e '/<!--controls-->/r clients/diagram/controls.html' \
    -e '/<!--panel-->/r clients/diagram/panel.html' clients/console/index.html >"$out/index.html"
}

[ -e "$cache/include/xxhash.h" ] || fetch_abseil
compile_core
[ "$mode" = build ] || exit 0
[ -f "$cache/abseil.a" ] || build_abseil
link_core
build_page
echo "Open file://$out/index.html"
