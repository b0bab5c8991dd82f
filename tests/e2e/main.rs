//! End-to-end tests of the binaries. They are one program, because each program takes seconds to
//! link.
//!
//! `.config/nextest.toml` lists the modules that do not depend on real time.

#[path = "../common/mod.rs"]
mod common;

mod attach;
mod both_testbeds;
mod broken;
mod campaigns;
mod chaos;
mod configuration_limits;
mod containers;
mod crashes;
mod dates;
mod defaults;
mod directories;
mod docs;
mod effects;
mod ends;
mod engines;
mod errors;
mod etcd_defects;
mod fail_fast;
mod fixes;
mod floods;
mod follow_ups;
mod gate;
mod handovers;
mod hostile;
mod hosts;
mod images;
mod interrupt;
mod leaders;
mod oracles;
mod outages;
mod own_faults;
mod own_tests;
mod pipeline;
mod power_cuts;
mod programs;
mod projects;
mod quiet;
mod races;
mod real_nodes;
mod recorders;
mod release;
mod restricted_namespaces;
mod roles;
mod safety;
mod secrets;
mod serve;
mod services;
mod shell;
mod simulator;
mod ssh;
mod stored;
mod story;
mod suites;
mod supervised;
mod sweeps;
mod systems;
mod textbook;
mod travel;
mod verdicts;
mod virtual_machines;
