//! Nodes that run a container image in place of an installed program. [`labrys_testbed::image`] has
//! the mechanism.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use labrys_catalog::description::oracles::ASSERTION_FILES;
use labrys_catalog::description::{Description, Variables};
use labrys_host::{ClockMechanism, DaemonSpec};
use labrys_sort::InsertAll as _;
use labrys_testbed::image::{Container, Image, Launcher, Mount, OwnMounts, THIS_MACHINE, User};

use super::NodeProcess;

/// The `PATH` of an image that sets none, as in Docker.
const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// A node whose containers are yet to be installed.
pub(super) struct ImageNode {
    /// The description of its role.
    pub description: Description,
    pub variables: Variables,
    pub host_name: String,
    /// The environment of its daemon.
    pub environment: Vec<(String, String)>,
    /// `PATH` on this machine, if the description adds directories to it.
    pub search_path: Option<String>,
    /// Its images, each with the launcher that uses it.
    pub images: Vec<(Launcher, String)>,
}

impl ImageNode {
    /// Installs the launchers. The node's data directory must exist.
    pub fn install(&self, process: &NodeProcess) -> Result<()> {
        let mounts = OwnMounts::of_this_process()?;
        // As in Docker, any user may listen on any port.
        process
            .host
            .run("sh", &["-c", "echo 0 > /proc/sys/net/ipv4/ip_unprivileged_port_start"])?;
        for file in ASSERTION_FILES {
            process.host.write_file(&process.directory.join(file), b"")?;
        }
        for name in self.description.container.shared.values() {
            let name = self.variables.fill(name);
            labrys_sanitize::fs::check_name(&name).map_err(anyhow::Error::msg)?;
            labrys_sanitize::fs::create_dir(
                &PathBuf::from(self.variables.fill("{shared}")).join(name),
            )?;
        }
        for (launcher, name) in &self.images {
            let mut image = Image::open(name, self.variables.fill("{system}").as_ref())?;
            if name == THIS_MACHINE {
                image = self.image_of_machine(image);
            } else {
                tracing::info!("{}: image {name} is sha256:{}", process.host.name(), image.id);
            }
            let installed = self
                .container(*launcher, &image, name == THIS_MACHINE, process)
                .and_then(|one| one.install(mounts));
            installed.with_context(|| format!("{}: image `{name}`", process.host.name()))?;
        }
        Ok(())
    }

    fn container(
        &self,
        launcher: Launcher,
        image: &Image,
        has_files_of_machine: bool,
        process: &NodeProcess,
    ) -> Result<Container> {
        let options = &self.description.container;
        let variables = &self.variables;
        let fill = |text: &Option<String>| text.as_ref().map(|text| variables.fill(text));
        let volumes = image.volumes.iter().cloned().chain(variables.fill_line(&options.volumes));
        let mut volumes: Vec<String> =
            volumes.map(|path| format!("/{}", path.trim_matches('/'))).collect();
        let is_copied = |volume: &&String| {
            options.copies.keys().any(|target| target.trim_matches('/') == volume.trim_matches('/'))
        };
        if let Some(volume) = options.volumes.iter().find(is_copied) {
            anyhow::bail!(
                "{volume} is in both `container.volumes` and `container.copies`. Keep the data in \
                 a directory of its own, such as {volume}/data, and make that the volume"
            );
        }
        // A mount replaces a volume of the image.
        volumes.retain(|volume| {
            options
                .mounts
                .keys()
                .chain(options.copies.keys())
                .chain(options.shared.keys())
                .all(|target| target.trim_end_matches('/') != volume)
        });
        volumes.sort();
        volumes.dedup();
        let user = User::of(image, fill(&options.user).as_deref(), &volumes)?;
        let own_command = variables.fill_line(options.command.as_deref().unwrap_or_default());
        let command = match &options.entrypoint {
            _ if launcher == Launcher::Exec => Vec::new(),
            Some(entrypoint) => [variables.fill_line(entrypoint), own_command].concat(),
            None if !own_command.is_empty() => [image.entrypoint.clone(), own_command].concat(),
            None if self.description.start.is_empty() => {
                [&image.entrypoint[..], &image.command].concat()
            }
            None => image.entrypoint.clone(),
        };
        let usual = [("PATH", DEFAULT_PATH), ("HOME", &user.home), ("HOSTNAME", &self.host_name)];
        let usual = usual.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let env = usual
            .into_iter()
            .chain(labrys_sanitize::environment::settings())
            .chain(image.environment.clone())
            .chain(labrys_sanitize::environment::passed(&self.description.pass_environment))
            .chain(self.environment.clone());
        let env = env.insert_all::<BTreeMap<_, _>>().into_iter().collect();
        // Only the daemon gets a faulty clock.
        let clock = if launcher == Launcher::Exec { None } else { process.spec.clock.clone() };
        let copy = |(target, source): (&String, &String)| {
            let source = PathBuf::from(variables.fill("{system}")).join(variables.fill(source));
            (Path::new("/").join(variables.fill(target)), source)
        };
        let copies: BTreeMap<_, _> = options.copies.iter().map(copy).collect();
        let program_directories = if has_files_of_machine {
            program_directories(image, &copies)
        } else {
            BTreeSet::new()
        };
        Ok(Container {
            launcher,
            node: process.host.name().to_owned(),
            host_name: self.host_name.clone(),
            image: image.root.clone(),
            command,
            mounts: self.mounts(process, clock.as_ref()),
            environment: DaemonSpec { env, clock, ..DaemonSpec::default() }
                .environment()
                .into_iter()
                .collect(),
            working_directory: fill(&options.working_directory)
                .unwrap_or(image.working_directory.clone())
                .into(),
            user,
            directory: process.directory.clone(),
            data: process.data_directory.clone(),
            volumes,
            copies,
            has_files_of_machine,
            program_directories,
        })
    }

    /// Returns the image that has the files of this machine, with the search paths for them.
    fn image_of_machine(&self, empty: Image) -> Image {
        let mut environment: BTreeMap<_, _> = labrys_sanitize::environment::PATHS
            .iter()
            .filter_map(|name| Some(((*name).to_owned(), std::env::var(name).ok()?)))
            .collect();
        environment.extend(self.search_path.clone().map(|path| ("PATH".to_owned(), path)));
        // The home directory is read-only.
        environment.insert("XDG_CACHE_HOME".to_owned(), "/var/cache".to_owned());
        Image { environment: environment.into_iter().collect(), ..empty }
    }

    fn mounts(&self, process: &NodeProcess, clock: Option<&ClockMechanism>) -> Vec<Mount> {
        let system = PathBuf::from(self.variables.fill("{system}"));
        let mut mounts = Vec::from(
            ASSERTION_FILES.map(|file| Mount::in_place(process.directory.join(file), true)),
        );
        mounts.extend(self.description.container.shared.iter().map(|(target, name)| Mount {
            source: PathBuf::from(self.variables.fill("{shared}")).join(self.variables.fill(name)),
            target: PathBuf::from("/").join(self.variables.fill(target)),
            is_writable: true,
        }));
        if self.description.shares_own_files_with_image() {
            mounts.push(Mount::in_place(&system, false));
        }
        if let Some(ClockMechanism::Libfaketime(libfaketime)) = clock {
            mounts.push(Mount::in_place(&libfaketime.library, false));
            mounts.extend(libfaketime.shared_files().map(|file| Mount::in_place(file, true)));
        }
        mounts.extend(self.description.container.mounts.iter().map(|(target, source)| Mount {
            source: system.join(self.variables.fill(source)),
            target: PathBuf::from("/").join(self.variables.fill(target)),
            is_writable: false,
        }));
        mounts
    }
}

/// Returns the directories in which a container with the files of this machine finds programs and
/// libraries: those of its search paths, and the originals of its `copies`.
fn program_directories(image: &Image, copies: &BTreeMap<PathBuf, PathBuf>) -> BTreeSet<PathBuf> {
    let searched = image.environment.iter().flat_map(|(_, value)| std::env::split_paths(value));
    let mut directories: BTreeSet<PathBuf> = searched.filter(|path| path.is_absolute()).collect();
    // A program in `bin` usually has its libraries beside that.
    let beside = directories.iter().filter(|path| path.ends_with("bin"));
    let beside: Vec<PathBuf> = beside.filter_map(|path| Some(path.parent()?.to_owned())).collect();
    directories.extend(beside);
    directories.extend(copies.values().filter_map(|source| source.canonicalize().ok()));
    directories
}
