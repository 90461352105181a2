//! Adding nodes to a local cluster, and removing them.

use std::fs;

use ringfleet_commands::overwrite::refuse_existing;
use ringfleet_config::error::{CtlError, CtlResult, chain};
use ringfleet_env::Instant;
use ringfleet_link::{ClusterCa, Role, Validity};

use super::{Kind, LocalCluster, Ports, Process, VALID_FOR};

impl Process {
    fn set(&mut self, flag: &str, value: impl ToString) {
        if let Some(old) = self.args.iter_mut().skip_while(|arg| *arg != flag).nth(1) {
            *old = value.to_string();
        }
    }
}

impl LocalCluster {
    /// The nodes, in the order in which they were added.
    pub fn nodes(&self) -> impl Iterator<Item = &Process> {
        self.processes.iter().filter(|process| process.kind == Kind::Node)
    }

    /// Adds a node on `devices` with the other settings of the first one, and returns its name. It does not run yet.
    pub fn add_node(&mut self, devices: &str, workers: Option<u16>) -> CtlResult<String> {
        let attempt = "adding a node to the local cluster";
        let first =
            self.nodes().next().ok_or_else(|| CtlError::failed(attempt, "it has no node to copy settings from"))?;
        let highest = self.nodes().filter_map(|node| node.name.strip_prefix('n')?.parse::<u16>().ok()).max();
        let name = format!("n{}", u32::from(highest.unwrap_or(0)) + 1);
        let folder = self.folder.join(&name);
        refuse_existing(attempt, [folder.clone()])?;
        // The ports of a stopped process are free, but not available.
        let (listen, http) = loop {
            let Ports { udp, tcp } = Ports::pick(1, 1).map_err(|error| CtlError::failed(attempt, error))?;
            if self
                .processes
                .iter()
                .all(|other| other.listen != udp[0] && other.advertise != udp[0] && other.http != tcp[0])
            {
                break (udp[0], tcp[0]);
            }
        };
        let mut node = Process {
            name: name.clone(),
            listen,
            advertise: listen,
            http,
            pid: None,
            log: folder.join("log"),
            ..first.clone()
        };
        node.set("--identity", folder.display());
        node.set("--state", folder.join("state").display());
        node.set("--listen", listen);
        node.set("--advertise", listen);
        node.set("--http", http);
        node.set("--devices", devices);
        if let Some(workers) = workers {
            node.set("--workers", workers);
        }
        let disk = self.env.disk();
        ClusterCa::load(&*disk, &self.folder.join("ca"))
            .and_then(|ca| ca.issue(Role::Node, &name, Validity::from_now(self.env.wall_ms(), VALID_FOR)))
            .and_then(|identity| identity.save(&*disk, &folder))
            .map_err(|error| CtlError::failed(attempt, chain(&error)))?;
        self.processes.push(node);
        self.children.push(None);
        self.save()?;
        Ok(name)
    }

    /// Starts one process and waits until it is ready, whatever the others do.
    pub async fn start_and_wait(&mut self, name: &str, deadline: Instant) -> CtlResult {
        let at = self.index(name)?;
        self.start_at(at)?;
        self.wait_ready_at(at, at..at + 1, deadline).await
    }

    /// Removes a node and its folder. It is killed if it still runs.
    pub async fn remove_node(&mut self, name: &str) -> CtlResult {
        self.kill(name).await?;
        let at = self.index(name)?;
        self.processes.remove(at);
        self.children.remove(at);
        if at < self.wraps.len() {
            self.wraps.remove(at);
        }
        self.save()?;
        let folder = self.folder.join(name);
        fs::remove_dir_all(&folder).map_err(|error| CtlError::failed(format!("removing {}", folder.display()), error))
    }
}
