//! Stops the build with one message on systems other than Linux.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if std::env::var("CARGO_CFG_TARGET_OS").is_ok_and(|system| system != "linux") {
        println!(
            "cargo::error=Squall needs Linux. Build and run it in a container, such as the one in \
             .devcontainer; see docs/install.md"
        );
    }
}
