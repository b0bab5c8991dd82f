//! Decodes gzip, Zstandard and UTF-16, each recognized by its first bytes.

use std::io::Read;
use std::path::Path;

use flate2::read::MultiGzDecoder;
use ruzstd::decoding::errors::{FrameDecoderError, ReadFrameHeaderError};
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};

const GZIP: &[u8] = b"\x1f\x8b";
const ZSTD: &[u8] = b"\x28\xb5\x2f\xfd";
const UTF_16: &[u8] = b"\xff\xfe";

const UNPACK: &str = "Unpack it first";
const USE_HISTORY: &str = "Use the history.edn or history.txt in the same directory";

/// Files that are not text: the position and the bytes of their magic number, what they are, and
/// what to do.
const BINARY: [(usize, &[u8], &str, &str); 6] = [
    (0, b"PK\x03\x04", "a zip archive or a spreadsheet", UNPACK),
    (257, b"ustar", "a tar archive", UNPACK),
    (0, b"BZh91AY", "a bzip2 file", UNPACK),
    (0, b"\xfd7zXZ", "an xz file", UNPACK),
    (0, b"PAR1", "a Parquet file", "Export it as CSV or JSON"),
    (0, b"JEPSEN\0", "Jepsen's binary format", USE_HISTORY),
];

/// Fails if the `content` of the file called `name` is in a known binary format.
pub(crate) fn check_is_text(content: &[u8], name: &Path) -> Result<(), String> {
    let has_magic = |position: usize, magic: &[u8]| {
        content.get(position..).is_some_and(|rest| rest.starts_with(magic))
    };
    // A text can have the letters of a magic number, but hardly a zero byte too.
    let binary = BINARY.iter().find(|(position, magic, ..)| {
        has_magic(*position, magic) && (*position == 0 || content[..*position].contains(&0))
    });
    let (found, remedy) = match binary {
        Some(&(.., found, remedy)) => (found, remedy),
        // Fressian has no magic number.
        None if name.extension().is_some_and(|extension| extension == "fressian") => {
            ("Fressian, a binary format of Jepsen", USE_HISTORY)
        }
        None => return Ok(()),
    };
    Err(format!("expected a text, or one compressed with gzip or zstd, found {found}. {remedy}"))
}

/// Converts UTF-16 to UTF-8. Returns any other text as it is.
pub(crate) fn decode_utf_16(content: Vec<u8>) -> Result<Vec<u8>, String> {
    let Some(bytes) = content.strip_prefix(UTF_16) else { return Ok(content) };
    let unit = |bytes: &[u8]| u16::from_le_bytes([bytes[0], bytes.get(1).copied().unwrap_or(0)]);
    let text = String::from_utf16(&bytes.chunks(2).map(unit).collect::<Vec<u16>>());
    Ok(text.map_err(|error| format!("expected UTF-16: {error}"))?.into_bytes())
}

/// Decodes gzip and zstd, but stops soon after `limit_bytes`. Returns any other file as it is.
pub(crate) fn decompress(file: Vec<u8>, limit_bytes: usize) -> Result<Vec<u8>, String> {
    if file.starts_with(GZIP) {
        let mut text = Vec::new();
        let mut decoder = MultiGzDecoder::new(&*file).take((limit_bytes as u64).saturating_add(1));
        decoder
            .read_to_end(&mut text)
            .map_err(|error| format!("expected a whole gzip file: {error}"))?;
        Ok(text)
    } else if file.starts_with(ZSTD) {
        unpack_zstd(&file, limit_bytes)
            .map_err(|error| format!("expected a whole zstd file: {error}"))
    } else {
        Ok(file)
    }
}

/// Decodes all frames, but stops soon after `limit_bytes`.
fn unpack_zstd(mut rest: &[u8], limit_bytes: usize) -> Result<Vec<u8>, String> {
    let mut text = Vec::new();
    let mut decoder = FrameDecoder::new();
    while !rest.is_empty() {
        match decoder.init(&mut rest) {
            Ok(()) => {}
            Err(FrameDecoderError::ReadFrameHeaderError(ReadFrameHeaderError::SkipFrame {
                length,
                ..
            })) => {
                rest = rest.get(length as usize..).ok_or("the last frame is truncated")?;
                continue;
            }
            Err(error) => return Err(error.to_string()),
        }
        while !decoder.is_finished() {
            let strategy = BlockDecodingStrategy::UptoBytes(1 << 20);
            decoder.decode_blocks(&mut rest, strategy).map_err(|error| error.to_string())?;
            decoder.collect_to_writer(&mut text).map_err(|error| error.to_string())?;
            if text.len() > limit_bytes {
                return Ok(text);
            }
        }
        let checksum = decoder.get_checksum_from_data();
        if checksum.is_some() && checksum != decoder.get_calculated_checksum() {
            return Err("its checksum is wrong".to_owned());
        }
    }
    Ok(text)
}
