//! The program `requorum-gate`: the first process of etcd's container in a pod. `build.rs` links it
//! statically, because etcd's images have no C library.

use agent::instance_or_default;
use agent_host::pod::{files::GateFiles, gate, sidecar::Sidecar};
use std::{error::Error, process::ExitCode};

const USAGE: &str = "usage: requorum-gate STATE-DIR RUNTIME-DIR etcd [FLAG...]; `requorum setup` writes this command";

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    tracing_subscriber::fmt().with_ansi(false).with_writer(std::io::stderr).init();
    match run().await {
        Ok(code) => code.into(),
        Err(why) => {
            tracing::error!("{why}");
            ExitCode::FAILURE
        }
    }
}

async fn run() -> Result<u8, Box<dyn Error>> {
    match std::env::args().skip(1).collect::<Vec<_>>().as_slice() {
        [flag] if flag == "--check" => {
            // a static program has loaded no library
            if std::fs::read_to_string("/proc/self/maps")?.contains("/libc.so") {
                return Err("requorum-gate is not static, so it can't run in etcd's image: build it on a machine that has libc.a".into());
            }
            Ok(0)
        }
        [flag, pod_dir, state_dir, command @ ..] if flag == "--sidecar" => {
            Ok(Sidecar::new(pod_dir).run_gate(state_dir.as_ref(), command).await?)
        }
        [state_dir, runtime_dir, command @ ..] if !command.is_empty() => {
            let files = GateFiles { state_dir: state_dir.into(), runtime_dir: runtime_dir.into() };
            let instance =
                instance_or_default(files.instance()).map_err(|problem| problem.sentence)?;
            Ok(gate::run(files, instance, command).await?)
        }
        _ => Err(USAGE.into()),
    }
}
