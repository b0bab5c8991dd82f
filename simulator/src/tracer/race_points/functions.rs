//! Lists the functions of a running executable, from its symbols or from the table that each Go program has.

use std::fs::File;

use object::{Object, ObjectSection, ObjectSymbol, ReadCache, SymbolKind};
use xxhash_rust::xxh3::xxh3_64;

use crate::tracer::memory::Address;
use crate::tracer::sys::{Readable, Tid};

/// How the names in Go's standard library and tools begin. They are most of each program, and seldom where its bug is.
const GO_PACKAGES: &str = "archive bufio bytes cmd cmp compress container context crypto database debug embed encoding \
    errors expvar flag fmt go hash html image index internal io iter log maps math mime net os path plugin reflect \
    regexp runtime slices sort strconv strings sync syscall testing text time type unicode unique vendor weak";

pub struct Function {
    pub name_hash: u64,
    pub address: Address,
    pub bytes: u64,
}

/// Returns functions that do not overlap, in the order of their addresses in the thread's memory.
pub fn of_process(tid: Tid) -> Option<Vec<Function>> {
    let cache = ReadCache::new(File::open(format!("/proc/{tid}/exe")).ok()?);
    let file = object::File::parse(&cache).ok()?;
    let text = file.section_by_name(".text")?;
    let text = text.address()..text.address().checked_add(text.size())?;
    let mut functions = match file.section_by_name(".gopclntab") {
        Some(table) => of_go(table.data().ok()?, start_of_go(&file))?,
        // V8 runs copies of these functions. Its races are in generated code anyway.
        None if file.symbol_by_name("Builtins_JSEntry").is_some() => return None,
        None => file.symbols().filter_map(|symbol| of_symbol(&symbol)).collect(),
    };
    functions.retain(|it| text.contains(&it.address) && it.bytes <= text.end - it.address);
    functions.sort_by_key(|it| it.address);
    functions.dedup_by(|later, earlier| later.address < earlier.address + earlier.bytes);
    let moved_bytes = entry_point(tid)?.wrapping_sub(file.entry());
    functions.iter_mut().for_each(|it| it.address = it.address.wrapping_add(moved_bytes));
    Some(functions)
}

fn of_symbol<'a>(symbol: &impl ObjectSymbol<'a>) -> Option<Function> {
    if symbol.kind() != SymbolKind::Text || symbol.size() == 0 {
        return None;
    }
    Some(Function {
        name_hash: xxh3_64(symbol.name_bytes().ok()?),
        address: symbol.address(),
        bytes: symbol.size(),
    })
}

/// See getauxval(3).
fn entry_point(tid: Tid) -> Option<Address> {
    let vector = std::fs::read(format!("/proc/{tid}/auxv")).ok()?;
    let entry = vector.chunks_exact(16).find(|entry| u64::from_bytes(entry) == Some(libc::AT_ENTRY))?;
    u64::from_bytes(&entry[8..])
}

/// Returns where the functions in Go begin, if that is certain. Since Go 1.26, their table does not say.
fn start_of_go<'a>(file: &impl Object<'a>) -> Option<Address> {
    // A linker for C adds this section, and puts other functions first.
    if file.section_by_name(".init").is_some() {
        file.symbol_by_name("runtime.text").map(|symbol| symbol.address())
    } else {
        file.section_by_name(".text").map(|section| section.address())
    }
}

/// Reads the table of Go 1.18 and later (`pcHeader` in `runtime/symtab.go`). `go test` strips the symbols, but never this.
fn of_go(table: &[u8], text_start: Option<Address>) -> Option<Vec<Function>> {
    const VERSIONS: [u32; 2] = [0xffff_fff0, 0xffff_fff1];
    let header = |word: usize| u64::from_bytes(table.get(8 * word..)?);
    let (count, text_start) = (header(1)?, header(3).filter(|&start| start != 0).or(text_start)?);
    if !VERSIONS.contains(&u32::from_bytes(table)?) {
        return None;
    }
    let names = table.get(header(4)? as usize..)?;
    let records = table.get(header(8)? as usize..)?;
    let field = |at: u64| u32::from_bytes(records.get(at as usize..)?).map(u64::from);
    let mut functions = Vec::new();
    for index in 0..count {
        // The records begin with pairs: where a function starts, and where its own record is.
        let (start, record, end) = (field(8 * index)?, field(8 * index + 4)?, field(8 * index + 8)?);
        let name = names.get(field(record + 4)? as usize..)?.split(|&byte| byte == 0).next()?;
        if is_of_go_user(name) {
            let (address, bytes) = (text_start.checked_add(start)?, end.checked_sub(start)?);
            functions.push(Function { name_hash: xxh3_64(name), address, bytes });
        }
    }
    Some(functions)
}

fn is_of_go_user(name: &[u8]) -> bool {
    let name = String::from_utf8_lossy(name);
    // The path of a package may begin with a domain, such as `go.etcd.io/`. Names in brackets are those of types.
    let path = name.split(['[', ':']).next().unwrap_or_default();
    let first = path.split_once('/').or(path.split_once('.'));
    first.is_some_and(|(first, _)| !GO_PACKAGES.split(' ').any(|standard| standard == first))
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_standard_library_of_go_is_left_out() {
        for name in
            ["main.main", "shop.(*Cart).Add", "go.etcd.io/bbolt.Open", "command-line-arguments.TestA.func1"]
        {
            assert!(super::is_of_go_user(name.as_bytes()), "{name}");
        }
        for name in ["runtime.mcall", "net/http.Get", "memeqbody", "type:.eq.a/b.C", "slices.Sort[a.org/b.C]"]
        {
            assert!(!super::is_of_go_user(name.as_bytes()), "{name}");
        }
    }
}
