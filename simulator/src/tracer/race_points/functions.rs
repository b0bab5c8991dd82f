//! Lists the functions of a process, from the symbols of its files or from the table that each Go
//! program has.

use std::path::Path;

use object::{Object, ObjectSection, ObjectSymbol, ReadCache, ReadRef as _, SymbolKind};
use rustc_hash::FxHashMap;
use xxhash_rust::xxh3::xxh3_64;

use super::patches::BREAKPOINT;
use crate::tracer::maps::Mapping;
use crate::tracer::memory::{Address, Memory};
use crate::tracer::sandbox::open_file_in_root;
use crate::tracer::sys::{FileId, Readable, Tid};

/// Parts of the paths of libraries that get no breakpoints. Most are a runtime's, and those for
/// cryptography may checksum their code.
const EXCLUDED_LIBRARIES: [&str; 10] = [
    "/usr/lib",
    "-linux-gnu/",
    "/lib-dynload/",
    "/ld-",
    "/libc.",
    "/libgcc",
    "/libstdc++",
    "san.so",
    "crypto",
    "fips",
];

/// The length of the sample of code that verifies that a file is still mapped. It is short because
/// it is compared often, and is taken from the middle because most libraries start alike.
const EXCERPT_BYTES: u64 = 64;

/// The top-level packages of Go's standard library and tools, which get no breakpoints. They make
/// up most of a program, and seldom contain its bug.
const GO_PACKAGES: &str = "archive bufio bytes cmd cmp compress container context crypto database \
    debug embed encoding errors expvar flag fmt go hash html image index internal io iter log \
    maps math mime net os path plugin reflect regexp runtime slices sort strconv strings sync \
    syscall testing text time type unicode unique vendor weak";

/// Parts of the mangled names of Rust's backtrace code, which gets no breakpoints. It makes up most
/// of a small program, and shares no data between threads.
const RUST_DIAGNOSTICS: [&str; 5] =
    ["5gimli", "9addr2line", "12backtrace_rs", "14rustc_demangle", "11miniz_oxide"];

#[derive(Clone, Copy)]
pub struct Function {
    pub name_hash: u64,
    pub address: Address,
    pub bytes: u64,
}

/// How much of a program's logic is in the functions that are listed.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Coverage {
    #[default]
    Whole,
    /// Only its native libraries: the program is Python, or its executable has no symbols.
    OnlyLibraries,
    /// None: the program uses a JIT compiler, as Java and Node.js do.
    Nothing,
}

/// The code of a process.
#[derive(Default)]
pub struct Code {
    /// In the order of their addresses. They do not overlap.
    pub functions: Vec<Function>,
    pub coverage: Coverage,
    excerpts: Vec<(Address, Vec<u8>)>,
}

impl Code {
    /// Returns `false` once the process has unloaded one of the libraries.
    pub fn is_loaded(&self, tid: Tid) -> bool {
        self.excerpts.iter().all(|(address, excerpt)| has_code(tid, *address, excerpt))
    }
}

fn has_code(tid: Tid, address: Address, expected: &[u8]) -> bool {
    Memory(tid).read(address, expected.len() as u64).is_ok_and(|found| {
        found
            .iter()
            .zip(expected)
            .all(|(found, expected)| found == expected || *found == BREAKPOINT)
    })
}

/// The executables and libraries of a run, by device and inode. Each is read once.
#[derive(Default)]
pub struct Modules(FxHashMap<FileId, Option<Module>>);

impl Modules {
    pub fn code_of(&mut self, tid: Tid) -> Code {
        let mut code = Code::default();
        let executable = std::fs::read_link(format!("/proc/{tid}/exe")).unwrap_or_default();
        let maps = std::fs::read_to_string(format!("/proc/{tid}/maps")).unwrap_or_default();
        let mappings = maps.lines().filter_map(Mapping::parse);
        for mapping in mappings.filter(|mapping| mapping.access == "r-xp") {
            let is_executable = executable == Path::new(mapping.path);
            if mapping.path.ends_with("/libjvm.so") || mapping.path.contains("/libnode.so") {
                code.coverage = Coverage::Nothing;
            } else if is_executable
                || !EXCLUDED_LIBRARIES.iter().any(|part| mapping.path.contains(part))
            {
                let module =
                    self.0.entry(mapping.file).or_insert_with(|| Module::read(tid, mapping.path));
                let is_added =
                    module.as_ref().is_some_and(|module| module.add_to(&mut code, tid, &mapping));
                if is_executable && !is_added {
                    code.coverage = code.coverage.max(Coverage::OnlyLibraries);
                }
            }
        }
        code
    }
}

/// An executable or a library.
struct Module {
    /// Their addresses count from the start of the section `.text`.
    functions: Vec<Function>,
    coverage: Coverage,
    /// Where that section is in the file.
    offset: u64,
    bytes: u64,
    excerpt: Vec<u8>,
}

impl Module {
    fn read(tid: Tid, path: &str) -> Option<Module> {
        let root = format!("/proc/{tid}/root");
        let cache = ReadCache::new(open_file_in_root(root.as_ref(), path.as_ref())?);
        let file = object::File::parse(&cache).ok()?;
        let text = file.section_by_name(".text")?;
        let (offset, bytes) = text.file_range()?;
        let text = text.address()..text.address().checked_add(bytes)?;
        let mut functions = match file.section_by_name(".gopclntab") {
            Some(table) => of_go(table.data().ok()?, start_of_go(&file))?,
            None => file.symbols().filter_map(|symbol| of_symbol(&symbol)).collect(),
        };
        functions.retain(|function| {
            text.contains(&function.address) && function.bytes <= text.end - function.address
        });
        functions.sort_by_key(|function| function.address);
        functions.dedup_by(|later, earlier| later.address < earlier.address + earlier.bytes);
        functions.iter_mut().for_each(|function| function.address -= text.start);
        let coverage = if file.symbol_by_name("Builtins_JSEntry").is_some() {
            Coverage::Nothing
        } else if file
            .symbol_by_name("_PyEval_EvalFrameDefault")
            .is_some_and(|symbol| symbol.is_definition())
        {
            Coverage::OnlyLibraries
        } else {
            Coverage::Whole
        };
        let excerpt = cache
            .read_bytes_at(offset.checked_add(bytes / 2)?, EXCERPT_BYTES.min(bytes / 2))
            .ok()?
            .to_vec();
        Some(Module { functions, coverage, offset, bytes, excerpt })
    }

    /// Adds the module's functions to `code`, at their mapped addresses. Returns whether there were
    /// any.
    fn add_to(&self, code: &mut Code, tid: Tid, mapping: &Mapping<'_>) -> bool {
        code.coverage = code.coverage.max(self.coverage);
        let start = mapping.addresses.start.wrapping_add(self.offset.wrapping_sub(mapping.offset));
        let is_mapped = mapping.addresses.contains(&start)
            && self.bytes <= mapping.addresses.end - start
            && has_code(tid, start + self.bytes / 2, &self.excerpt);
        if !is_mapped || self.coverage != Coverage::Whole || self.functions.is_empty() {
            return false;
        }
        code.functions.extend(
            self.functions
                .iter()
                .map(|function| Function { address: start + function.address, ..*function }),
        );
        code.excerpts.push((start + self.bytes / 2, self.excerpt.clone()));
        true
    }
}

fn of_symbol<'a>(symbol: &impl ObjectSymbol<'a>) -> Option<Function> {
    if symbol.kind() != SymbolKind::Text || symbol.size() == 0 {
        return None;
    }
    let name = symbol.name().ok()?;
    if RUST_DIAGNOSTICS.iter().any(|part| name.contains(part)) || is_rust_formatting(name) {
        return None;
    }
    Some(Function {
        name_hash: xxh3_64(name.as_bytes()),
        address: symbol.address(),
        bytes: symbol.size(),
    })
}

/// Returns whether a mangled name is defined in `core::fmt` or `core::num`. A user's function may
/// mention them too, as in `impl Display`.
fn is_rust_formatting(name: &str) -> bool {
    // In the v0 mangling, which the standard library has, the defining crate is the first: `Cs`, a
    // hash, `_` and its name.
    let v0_path = || Some(name.strip_prefix("_R")?.split_once("Cs")?.1.split_once('_')?.1);
    let path = name.strip_prefix("_ZN").or_else(v0_path);
    path.is_some_and(|path| path.starts_with("4core3fmt") || path.starts_with("4core3num"))
}

/// Returns where the functions in Go begin, if that is certain. Since Go 1.26, their table does not
/// say.
fn start_of_go<'a>(file: &impl Object<'a>) -> Option<Address> {
    // A linker for C adds this section, and puts other functions first.
    if file.section_by_name(".init").is_some() {
        file.symbol_by_name("runtime.text").map(|symbol| symbol.address())
    } else {
        file.section_by_name(".text").map(|section| section.address())
    }
}

/// Reads the table of Go 1.18 and later (`pcHeader` in `runtime/symtab.go`). `go test` strips the
/// symbols, but never this.
fn of_go(table: &[u8], text_start: Option<Address>) -> Option<Vec<Function>> {
    const VERSIONS: [u32; 2] = [0xffff_fff0, 0xffff_fff1];
    let header = |word: usize| u64::from_bytes(table.get(8 * word..)?);
    let count = header(1)?;
    let text_start = header(3).filter(|&start| start != 0).or(text_start)?;
    if !VERSIONS.contains(&u32::from_bytes(table)?) {
        return None;
    }
    let names = table.get(header(4)? as usize..)?;
    let records = table.get(header(8)? as usize..)?;
    let field = |at: u64| u32::from_bytes(records.get(at as usize..)?).map(u64::from);
    let mut functions = Vec::new();
    for index in 0..count {
        // The records begin with pairs: where a function starts, and where its own record is.
        let start = field(8 * index)?;
        let record = field(8 * index + 4)?;
        let end = field(8 * index + 8)?;
        let name = names.get(field(record + 4)? as usize..)?.split(|&byte| byte == 0).next()?;
        if is_of_go_user(name) {
            let address = text_start.checked_add(start)?;
            let bytes = end.checked_sub(start)?;
            functions.push(Function { name_hash: xxh3_64(name), address, bytes });
        }
    }
    Some(functions)
}

fn is_of_go_user(name: &[u8]) -> bool {
    let name = String::from_utf8_lossy(name);
    // The path of a package may begin with a domain, such as `go.etcd.io/`. Names in brackets are
    // those of types.
    let path = name.split(['[', ':']).next().unwrap_or_default();
    let first = path.split_once('/').or(path.split_once('.'));
    first.is_some_and(|(first, _)| !GO_PACKAGES.split(' ').any(|standard| standard == first))
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_the_formatting_of_rust_itself_is_left_out() {
        use super::is_rust_formatting;
        assert!(is_rust_formatting("_ZN4core3fmt5Write9write_fmt17h0ac6030c06df161dE"));
        assert!(is_rust_formatting(
            "_RNvMsa_NtCsgEmfK2I1SDS_4core3fmtNtB5_9Formatter12pad_integral"
        ));
        assert!(!is_rust_formatting(
            "_RNvXs0_CsgY6Mt91CT9J_4shopNtB5_4CartNtNtCsgEmfK2I1SDS_4core3fmt7Display3fmt"
        ));
    }

    #[test]
    fn the_standard_library_of_go_is_left_out() {
        for name in [
            "main.main",
            "shop.(*Cart).Add",
            "go.etcd.io/bbolt.Open",
            "command-line-arguments.TestA.func1",
        ] {
            assert!(super::is_of_go_user(name.as_bytes()), "{name}");
        }
        for name in [
            "runtime.mcall",
            "net/http.Get",
            "memeqbody",
            "type:.eq.a/b.C",
            "slices.Sort[a.org/b.C]",
        ] {
            assert!(!super::is_of_go_user(name.as_bytes()), "{name}");
        }
    }
}
