//! Generates the server of the `.proto` file. protox parses it, so a build needs no `protoc`.

#[cfg(feature = "grpc")]
fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed=proto");
    let files = protox::compile(["ringfleet/v1/gateway.proto"], ["proto"])?;
    Ok(tonic_prost_build::configure().build_client(false).compile_fds(files)?)
}

#[cfg(not(feature = "grpc"))]
fn main() {}
