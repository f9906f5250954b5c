//! Has the linker put the functions side by side that an agent runs for a plain host.
//!
//! Linux maps a program 64 KiB at a time. So these functions, scattered among those for TLS, discovery and scraping, keep most of the
//! program resident. `layout.ld` lists them. A list that is out of date costs memory and nothing else.

fn main() {
    println!("cargo::rerun-if-changed=layout.ld");
    if std::env::var("PROFILE").is_ok_and(|profile| profile == "release") {
        // A copy, because another checkout may use this build.
        let copy = std::env::var("OUT_DIR").expect("cargo sets it") + "/layout.ld";
        std::fs::copy("layout.ld", &copy).expect("it is beside this file");
        println!("cargo::rustc-link-arg-bins=-Wl,-T,{copy}");
    }
}
