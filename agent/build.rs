//! Build script that makes the linker group the functions that an agent runs on a plain host.
//!
//! Linux maps a program in units of 64 KiB. If these functions are scattered among those for TLS, discovery
//! and scraping, they keep most of the program resident. `layout.ld` lists them. An outdated list costs
//! memory but has no other effect.

fn main() {
    println!("cargo::rerun-if-changed=layout.ld");

    // An unoptimized agent has so many functions that matching them against the list takes over a minute.
    let is_optimized = std::env::var("OPT_LEVEL").is_ok_and(|level| level != "0");
    let is_release = std::env::var("PROFILE").is_ok_and(|profile| profile == "release");
    let is_linux = std::env::var("CARGO_CFG_TARGET_OS").is_ok_and(|os| os == "linux");
    if is_release && is_optimized && is_linux {
        // Link against a copy, because another checkout may reuse this build.
        let copy = std::env::var("OUT_DIR").expect("cargo sets it") + "/layout.ld";
        std::fs::copy("layout.ld", &copy).expect("it is beside this file");
        println!("cargo::rustc-link-arg-bins=-Wl,-T,{copy}");
    }
}
