//! The load tools: those of the other servers, and our own, behind one interface.

pub mod benchmark;
pub mod h2load;
pub mod load_tool;
pub mod ours;
pub mod prepared;
pub mod redis;

use crate::load::{Call, Load, Side, Tool};
use crate::setup::Setup;
use load_tool::LoadTool;
use quoin_bench::options::Target;

/// Returns the tools that are suitable for a side and a load; none for a side without a server. The
/// best result of all counts.
pub fn for_load(setup: &Setup, side: Side, load: Load) -> Result<Vec<LoadTool>, String> {
    let programs = &setup.programs;
    let missing = |name: &str| format!("{name} is missing");
    let h2load = |load| {
        let program = programs.h2load.as_ref().ok_or_else(|| missing("h2load"))?;
        Ok::<LoadTool, String>(h2load::tool(program, load, &setup.data))
    };
    match load.tool {
        Tool::Benchmark => {
            let program = programs.benchmark.as_ref();
            let program = program.ok_or_else(|| missing("etcd's benchmark tool"))?;
            Ok(benchmark::tool(program, load).into_iter().collect())
        }
        Tool::H2load => Ok(vec![h2load(load)?]),
        Tool::Grpc => Ok(ours::tools(Target::Etcd, load).pop().into_iter().collect()),
        Tool::Any if side == Side::EtcdByH2load => [(50, 32), (100, 10), (1000, 1)]
            .map(|(connections, each)| {
                h2load(Load {
                    connections,
                    each,
                    ..load
                })
            })
            .into_iter()
            .collect(),
        Tool::Any if side == Side::RustClient => Ok(vec![ours::rust_client(load)]),
        Tool::Any => {
            let Some(target) = side.target() else {
                return Ok(Vec::new());
            };
            let mut list = ours::tools(target, load);
            if load.rate.is_some() {
                return Ok(list);
            }
            match (side, &programs.benchmark, &programs.redis_benchmark) {
                (Side::Etcd, Some(program), _) => {
                    list.extend(benchmark::best_tools(program, load, &setup.client_counts));
                }
                (Side::Redis, _, Some(program)) if matches!(load.call, Call::Put | Call::Get) => {
                    list.push(redis::tool(program, load));
                }
                _ => {}
            }
            Ok(list)
        }
    }
}
