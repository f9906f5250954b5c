#!/usr/bin/env bash
# Cross-compiles and lints the agent for Windows, and runs `agent/tests/windows.rs` under Wine. Needs root and MinGW.
# The black-box tests then find the agent in the cache.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
cache=$HOME/.cache/saturn/windows
target=x86_64-pc-windows-gnu
# The newest version whose sources conda-forge has, and the features in use that are stable only in later ones.
conda_rust_version=1.96
newer_features=strip_circumfix

# Programs of current Rust versions need Wine 8.14 or later.
if [[ ! -d $cache/wine ]]; then
    echo "unpacking Wine"
    rm -rf "$cache/wine.new" "$cache/prefix"
    xtask/download-unstable.sh "$cache/wine.new" wine64 wine-common libwine libz-mingw-w64 libc6 libgcc-s1 libunwind8
    for package in "$cache"/wine.new/*.deb; do
        dpkg-deb --extract "$package" "$cache/wine.new/root"
    done
    # The package's script would add zlib, with the mark of Wine's own libraries in its DOS stub.
    zlib=$cache/wine.new/root/usr/lib/x86_64-linux-gnu/wine/x86_64-windows/zlib1.dll
    cp "$cache/wine.new/root/usr/x86_64-w64-mingw32/lib/zlib1.dll" "$zlib"
    printf 'Wine builtin DLL' | dd of="$zlib" bs=32 seek=2 conv=notrunc,sync status=none
    mv "$cache/wine.new/root" "$cache/wine"
    rm -rf "$cache/wine.new"
fi
[[ -e $cache/prefix/drive_c/windows/system32/cmd.exe ]] || xtask/wine.sh wineboot --init

flags=()
if [[ ! -d $(rustc --print target-libdir --target $target) ]]; then
    # Without `rustup target add`, the standard library is compiled from its sources.
    if [[ ! -x $cache/rust/bin/cargo ]]; then
        micromamba create --quiet --yes --prefix "$cache/rust" --channel conda-forge {rust,rust-src}=$conda_rust_version
    fi
    export PATH=$cache/rust/bin:$PATH RUSTC_BOOTSTRAP=1
    flags=(-Zbuild-std --ignore-rust-version -Zprofile-rustflags --quiet)
    for crate in saturn-formats saturn-agent; do
        flags+=(--config "profile.demo.package.$crate.rustflags=['-Zcrate-attr=feature($newer_features)', '-Aunused-features']")
    done
fi

export CARGO_TARGET_DIR=$cache/target CARGO_TARGET_X86_64_PC_WINDOWS_GNU_RUNNER=$PWD/xtask/wine.sh
flags+=(--locked --profile demo --target "$target" --package saturn-agent --test windows)
cargo clippy "${flags[@]}" --bins --no-deps -- -D warnings
cargo test "${flags[@]}"
cp "$CARGO_TARGET_DIR/$target/demo/saturn-agent.exe" "$cache"
