//! Compiles the schemas without a system protoc.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=schema");
    // Without `Debug`, a request and its secrets cannot be logged by accident.
    let builder = || tonic_prost_build::configure().btree_map(".").skip_debug(["."]);
    builder().build_client(false).compile_fds(protox::compile(["csi.proto"], ["schema"])?)?;
    builder().compile_fds(protox::compile(["mounter.proto"], ["schema"])?)?;
    Ok(())
}
