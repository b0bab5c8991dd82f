//! [`Stacks`]: unwinds and symbolizes the stack of a stopped thread. It only reads the thread's
//! memory and the files of its program.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fs::File;
use std::path::{Path, PathBuf};

use addr2line::Context;
use addr2line::gimli::{
    BaseAddresses, CfaRule, DebugFrame, Dwarf, EhFrame, EndianSlice, LittleEndian, RegisterRule,
    UnwindContext, UnwindSection, X86_64,
};
use labrys_sort::InsertAll as _;
use object::{Object, ObjectSection, ObjectSegment, ReadCache, SymbolMap, SymbolMapName};
use rustc_hash::FxHashMap;

use super::maps::Mapping;
use super::memory::Memory;
use super::sandbox::open_file_in_root;
use super::sys::{self, FileId, Tid};
use crate::probe::Frame;

/// The maximum depth of unwinding. It trades reaching the user's code beneath library frames
/// against the time for each recorded stall.
const MAX_FRAMES: usize = 16;

/// The executables and libraries that have been read, by their device, inode and path. `None` for
/// one that cannot be read.
#[derive(Default)]
pub struct Stacks(FxHashMap<(FileId, PathBuf), Option<Module>>);

impl Stacks {
    /// Returns the innermost frames of a thread, as far as they can be found.
    pub fn of(&mut self, tid: Tid) -> Vec<Frame> {
        let (Ok(registers), Ok(maps)) =
            (sys::registers(tid), std::fs::read_to_string(format!("/proc/{tid}/maps")))
        else {
            return Vec::new();
        };
        let mut address = registers.rip;
        let mut rsp = registers.rsp;
        let mut rbp = registers.rbp;
        let mut frames = Vec::new();
        for _ in 0..MAX_FRAMES {
            let (found, layout) =
                self.look_up(tid, &maps, address).unwrap_or((Vec::new(), FRAME_POINTER));
            frames.extend(found);
            rsp = if layout.is_from_rbp { rbp } else { rsp }.wrapping_add_signed(layout.size);
            let saved = |offset| Memory(tid).word(rsp.wrapping_add_signed(offset));
            let (Ok(returns_to @ 1..), Ok(outer_rbp)) =
                (saved(-8), layout.saved_rbp.map_or(Ok(rbp), saved))
            else {
                break;
            };
            // The instruction after a call may belong to the next line.
            (address, rbp) = (returns_to - 1, outer_rbp);
        }
        frames
    }

    /// Returns the frames and the unwind rule at `address`, or `None` for generated code. `maps`
    /// has the format of proc_pid_maps(5).
    fn look_up(&mut self, tid: Tid, maps: &str, address: u64) -> Option<(Vec<Frame>, Layout)> {
        let mapping = Mapping::at(maps, address).filter(|mapping| mapping.access.contains('x'))?;
        let path = Path::new(&mapping.path[mapping.path.find('/')?..]);
        let read = || Module::read(open_program(format!("/proc/{tid}/root").as_ref(), path)?, path);
        let module = self.0.entry((mapping.file, path.to_owned())).or_insert_with(read).as_mut()?;
        module.at(mapping.offset_of(address))
    }
}

/// Opens the regular file at `path` in the root directory that the link `root` leads to. A
/// container may have replaced its program with a pipe, or with a link to a file of this machine.
fn open_program(root: &Path, path: &Path) -> Option<File> {
    // After chroot(2), the kernel still reports the whole path.
    let inside = path.strip_prefix(root.read_link().ok()?).unwrap_or(path);
    open_file_in_root(root, inside)
}

/// How to find the caller's registers (DWARF 5, section 6.4).
#[derive(Clone, Copy)]
struct Layout {
    /// Whether the caller's `rsp` is `size` bytes above `rbp`, and not above `rsp`.
    is_from_rbp: bool,
    size: i64,
    /// Where the caller's `rbp` is, relative to its `rsp`.
    saved_rbp: Option<i64>,
}

/// The fallback for code without unwind tables: assume a frame pointer.
const FRAME_POINTER: Layout = Layout { is_from_rbp: true, size: 16, saved_rbp: Some(-16) };

impl Layout {
    /// Looks up the unwind rule for `address`. O(functions in `table`).
    fn find<'a, Table>(table: &Table, bases: &BaseAddresses, address: u64) -> Option<Layout>
    where
        Table: UnwindSection<EndianSlice<'a, LittleEndian>>,
    {
        let mut context = UnwindContext::new();
        let row = table
            .unwind_info_for_address(bases, &mut context, address, Table::cie_from_offset)
            .ok()?;
        let CfaRule::RegisterAndOffset { register, offset } = *row.cfa() else { return None };
        let saved_rbp = if let Some(RegisterRule::Offset(at)) = row.register(X86_64::RBP) {
            Some(at)
        } else {
            None
        };
        Some(Layout { is_from_rbp: register == X86_64::RBP, size: offset, saved_rbp })
    }
}

/// An executable or a library.
struct Module {
    name: String,
    symbols: SymbolMap<SymbolMapName<'static>>,
    lines: Context<EndianSlice<'static, LittleEndian>>,
    /// The offset in the file and the address of each segment.
    segments: BTreeMap<u64, u64>,
    bases: BaseAddresses,
    eh_frame: &'static [u8],
    debug_frame: &'static [u8],
    known: FxHashMap<u64, (Vec<Frame>, Layout)>,
}

impl Module {
    /// Parses a module. Split debug information is ignored, because an untrusted program chooses
    /// its paths. The data is leaked, since this process ends with the run.
    fn read(file: File, path: &Path) -> Option<Module> {
        let cache: &'static ReadCache<File> = Box::leak(Box::new(ReadCache::new(file)));
        let file = object::File::parse(cache).ok()?;
        let content = |name| -> &'static [u8] {
            match file.section_by_name(name).and_then(|section| section.uncompressed_data().ok()) {
                Some(Cow::Borrowed(bytes)) => bytes,
                Some(Cow::Owned(bytes)) => bytes.leak(),
                None => &[],
            }
        };
        let Ok(dwarf) = Dwarf::load(|id| {
            Ok::<_, Infallible>(EndianSlice::new(content(id.name()), LittleEndian))
        });
        let eh_frame_address =
            file.section_by_name(".eh_frame").map_or(0, |section| section.address());
        Some(Module {
            name: path.file_name()?.to_string_lossy().into_owned(),
            symbols: file.symbol_map(),
            lines: Context::from_dwarf(dwarf).ok()?,
            segments: file
                .segments()
                .map(|segment| (segment.file_range().0, segment.address()))
                .insert_all(),
            bases: BaseAddresses::default().set_eh_frame(eh_frame_address),
            eh_frame: content(".eh_frame"),
            debug_frame: content(".debug_frame"),
            known: FxHashMap::default(),
        })
    }

    /// Describes the instruction at this offset in the file.
    fn at(&mut self, offset: u64) -> Option<(Vec<Frame>, Layout)> {
        let (start, base) = self.segments.range(..=offset).next_back()?;
        let address = base.wrapping_add(offset - start);
        if !self.known.contains_key(&address) {
            let layout =
                Layout::find(&EhFrame::new(self.eh_frame, LittleEndian), &self.bases, address)
                    .or_else(|| {
                        Layout::find(
                            &DebugFrame::new(self.debug_frame, LittleEndian),
                            &self.bases,
                            address,
                        )
                    });
            self.known.insert(address, (self.frames(address), layout.unwrap_or(FRAME_POINTER)));
        }
        self.known.get(&address).cloned()
    }

    /// Returns the function at an address, after those that are inlined there.
    fn frames(&self, address: u64) -> Vec<Frame> {
        let symbol = match self.symbols.containing(address) {
            Some(symbol) => addr2line::demangle_auto(symbol.name().into(), None).into_owned(),
            None => format!("{}+{address:#x}", self.name),
        };
        let mut frames = Vec::new();
        if let Ok(mut inlined) = self.lines.find_frames(address).skip_all_loads() {
            while let Ok(Some(frame)) = inlined.next() {
                let function =
                    frame.function.and_then(|name| Some(name.demangle().ok()?.into_owned()));
                let source =
                    frame.location.and_then(|place| Some((place.file?.to_owned(), place.line?)));
                frames.push(Frame { function: function.unwrap_or_else(|| symbol.clone()), source });
            }
        }
        if frames.is_empty() {
            frames.push(Frame { function: symbol, source: None });
        }
        frames
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use rustix::fs::{CWD, Mode, mkfifoat};

    use super::*;

    #[test]
    fn only_regular_files_below_the_root_are_opened() {
        let top = tempfile::tempdir().unwrap();
        let path = |name: &str| top.path().join(name);
        std::fs::create_dir(path("container")).unwrap();
        std::fs::write(path("container/server"), "").unwrap();
        std::fs::write(path("secret"), "").unwrap();
        symlink(path("container"), path("root")).unwrap();
        symlink(path("secret"), path("container/absolute")).unwrap();
        symlink("../secret", path("container/relative")).unwrap();
        mkfifoat(CWD, path("container/pipe"), Mode::RUSR).unwrap();
        for own in ["/server".into(), path("container/server")] {
            assert!(open_program(&path("root"), &own).is_some(), "{own:?}");
        }
        for other in ["/absolute".into(), "/relative".into(), "/pipe".into(), path("secret")] {
            assert!(open_program(&path("root"), &other).is_none(), "{other:?}");
        }
    }
}
