//! The vDSO that replaces the kernel's, so that programs read virtual time without a system call
//! (vdso(7)).
//!
//! It is the smallest shared object that glibc, musl and Go accept: one segment, a hash table with
//! one bucket, and one symbol version.

use super::sys::{CLOCK_PAGE, VDSO_FUNCTION_BYTES, VDSO_FUNCTIONS, vdso_code};

pub const PAGE_BYTES: u64 = 4096;

/// The address at which tracees map the image. The clock page follows it.
pub const ADDRESS: u64 = CLOCK_PAGE - PAGE_BYTES;

const DYNAMIC: u64 = 0x100;
const HASH: u64 = 0x200;
const SYMBOLS: u64 = 0x300;
const STRINGS: u64 = 0x400;
const VERSION: u64 = 0x500;
const SYMBOL_VERSIONS: u64 = 0x600;
const CODE: u64 = 0x800;

const SYMBOL_BYTES: u64 = 24;

/// The start of the string table: the names of the object, at offset 1, and of the version, at
/// offset 17.
const NAMES: &[u8] = b"\0linux-vdso.so.1\0LINUX_2.6\0";

/// The index of the version. 0 and 1 are reserved.
const VERSION_INDEX: u64 = 2;

/// Returns the shared object, which fills one page.
pub fn image() -> Vec<u8> {
    let mut image = vec![0; PAGE_BYTES as usize];
    let (symbols, strings) = symbols_and_strings();
    let parts: [(u64, &[u8]); 8] = [
        (0, &headers()),
        (DYNAMIC, &dynamic(strings.len() as u64)),
        (HASH, &hash_table()),
        (SYMBOLS, &symbols),
        (STRINGS, &strings),
        (VERSION, &version()),
        (SYMBOL_VERSIONS, &fields(&[(2, VERSION_INDEX); VDSO_FUNCTIONS.len() + 1])),
        (CODE, vdso_code()),
    ];
    for (offset, bytes) in parts {
        image[offset as usize..][..bytes.len()].copy_from_slice(bytes);
    }
    image
}

/// Concatenates little-endian fields, each given by its size in bytes and its value.
fn fields(fields: &[(usize, u64)]) -> Vec<u8> {
    fields.iter().flat_map(|&(size, value)| value.to_le_bytes().into_iter().take(size)).collect()
}

/// Returns the ELF header and the program headers (elf(5)).
fn headers() -> Vec<u8> {
    let segment = |kind: u32, flags: u32, offset, size, alignment| {
        let kind = kind.into();
        let flags = flags.into();
        fields(&[
            (4, kind),
            (4, flags),
            (8, offset),
            (8, offset),
            (8, offset),
            (8, size),
            (8, size),
            (8, alignment),
        ])
    };
    [
        b"\x7fELF\x02\x01\x01\0\0\0\0\0\0\0\0\0".to_vec(),
        // Type, machine, version, entry point, offsets of the program and section headers, flags.
        fields(&[
            (2, libc::ET_DYN.into()),
            (2, libc::EM_X86_64.into()),
            (4, 1),
            (8, 0),
            (8, 64),
            (8, 0),
            (4, 0),
        ]),
        // The size of this header, the size and number of the program headers, and no sections.
        fields(&[(2, 64), (2, 56), (2, 2), (2, 64), (2, 0), (2, 0)]),
        segment(libc::PT_LOAD, libc::PF_R | libc::PF_X, 0, PAGE_BYTES, PAGE_BYTES),
        segment(libc::PT_DYNAMIC, libc::PF_R, DYNAMIC, HASH - DYNAMIC, 8),
    ]
    .concat()
}

fn dynamic(string_bytes: u64) -> Vec<u8> {
    // DT_HASH, DT_STRTAB, DT_SYMTAB, DT_STRSZ, DT_SYMENT, DT_SONAME
    let entries =
        [(4, HASH), (5, STRINGS), (6, SYMBOLS), (10, string_bytes), (11, SYMBOL_BYTES), (14, 1)];
    // DT_VERSYM, DT_VERDEF, DT_VERDEFNUM
    let versions = [(0x6fff_fff0, SYMBOL_VERSIONS), (0x6fff_fffc, VERSION), (0x6fff_fffd, 1)];
    entries
        .into_iter()
        .chain(versions)
        .flat_map(|(tag, value)| fields(&[(8, tag), (8, value)]))
        .collect()
}

/// Returns the `Elf64_Verdef` of `LINUX_2.6`, and the `Elf64_Verdaux` that names it.
fn version() -> Vec<u8> {
    const HASH_OF_NAME: u64 = 0x3ae_75f6;
    fields(&[
        (2, 1),
        (2, 0),
        (2, VERSION_INDEX),
        (2, 1),
        (4, HASH_OF_NAME),
        (4, 20),
        (4, 0),
        (4, 17),
        (4, 0),
    ])
}

/// Returns a table whose only bucket starts at the last symbol, and in which each symbol leads to
/// the one before it.
fn hash_table() -> Vec<u8> {
    let count = VDSO_FUNCTIONS.len() as u32;
    [1, count + 1, count, 0].into_iter().chain(0..count).flat_map(u32::to_le_bytes).collect()
}

fn symbols_and_strings() -> (Vec<u8>, Vec<u8>) {
    const GLOBAL_FUNCTION: u64 = 0x12;
    let mut symbols = vec![0; SYMBOL_BYTES as usize];
    let mut strings = NAMES.to_vec();
    let size = VDSO_FUNCTION_BYTES as u64;
    for (index, name) in (0..).zip(VDSO_FUNCTIONS) {
        let name_at = strings.len() as u64;
        let code_at = CODE + index * size;
        symbols.extend(fields(&[
            (4, name_at),
            (1, GLOBAL_FUNCTION),
            (1, 0),
            (2, 1),
            (8, code_at),
            (8, size),
        ]));
        strings.extend(name.bytes().chain([0]));
    }
    (symbols, strings)
}
