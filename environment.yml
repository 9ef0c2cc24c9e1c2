# The current libraries, and a compiler for them. ./run installs this environment into .cache/; third_party/README.md
# says when, and what each library is for.
name: lamppost
channels:
  - conda-forge
  - nodefaults
dependencies:
  # Shipped with the programs.
  - libgrpc=1.83.1
  - libprotobuf=7.35.1
  - libabseil=20260526.0
  - rocksdb=11.8.1=*_default
  - openssl=3.6.5
  - cli11=2.7.2
  - nlohmann_json=3.12.0
  - xxhash=0.8.3
  - gperftools=2.18.1
  - prometheus-cpp=1.3.0
  - libboost-headers=1.91.0
  - libhiredis=1.3.0
  - luajit-openresty=2.1_20260415
  # Needed by those, and shipped too.
  - bzip2=1.0.8
  - c-ares=1.34.8
  - gflags=2.3.1
  - libgcc=16.2.0
  - libre2-11=2025.11.05
  - libstdcxx=16.2.0
  - libzlib=1.3.2
  - lz4-c=1.10.0
  - snappy=1.2.2
  - zstd=1.5.7
  # For building and testing.
  - gxx=16.2.0
  - binutils=2.46.1
  - sysroot_linux-64=2.34  # The oldest glibc on which the programs run. ./run adapts the name to the architecture.
  - pkg-config=0.29.2
  - patchelf=0.19.2
  - gtest=1.18.0
