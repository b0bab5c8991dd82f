//! Decodes gzip, Zstandard and UTF-16, each recognized by its first bytes.

use std::error::Error;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

use encoding_rs::{Encoding, UTF_8};
use flate2::bufread::MultiGzDecoder;
use ruzstd::decoding::errors::{FrameDecoderError, ReadFrameHeaderError};
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};

const GZIP: &[u8] = b"\x1f\x8b";
const ZSTD: &[u8] = b"\x28\xb5\x2f\xfd";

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

/// Converts UTF-16 to UTF-8. Returns any other text as it is, and leaves it to the parsers to name
/// the line that is not UTF-8.
pub(crate) fn decode_utf_16(content: Vec<u8>) -> Result<Vec<u8>, String> {
    match Encoding::for_bom(&content) {
        Some((encoding, mark_bytes)) if encoding != UTF_8 => encoding
            .decode_without_bom_handling_and_without_replacement(&content[mark_bytes..])
            .map(|text| text.into_owned().into_bytes())
            .ok_or_else(|| "expected UTF-16, as its first bytes say. Save it as UTF-8".to_owned()),
        Some(_) | None => Ok(content),
    }
}

/// Why a file could not be unpacked.
pub(crate) enum UnpackError {
    Io(io::Error),
    Malformed(String),
}

/// Reads `source`, and decodes it if it is in gzip or zstd. Stops soon after `limit_bytes`.
pub(crate) fn unpack(mut source: impl Read, limit_bytes: usize) -> Result<Vec<u8>, UnpackError> {
    let mut magic = Vec::new();
    source.by_ref().take(ZSTD.len() as u64).read_to_end(&mut magic).map_err(UnpackError::Io)?;
    let source = BufReader::new(magic.as_slice().chain(source));
    let most_bytes = (limit_bytes as u64).saturating_add(1);
    let malformed = |format: &str, error: &dyn std::fmt::Display| {
        UnpackError::Malformed(format!("expected a whole {format} file: {error}"))
    };
    let mut text = Vec::new();
    if magic.starts_with(GZIP) {
        let mut decoder = MultiGzDecoder::new(source).take(most_bytes);
        decoder.read_to_end(&mut text).map_err(|error| malformed("gzip", &error))?;
    } else if magic.starts_with(ZSTD) {
        text = unpack_zstd(source, limit_bytes).map_err(|error| malformed("zstd", &error))?;
    } else {
        source.take(most_bytes).read_to_end(&mut text).map_err(UnpackError::Io)?;
    }
    // The spare capacity would count against the memory limit.
    text.shrink_to_fit();
    Ok(text)
}

/// Decodes all frames, but stops soon after `limit_bytes`.
fn unpack_zstd(mut rest: impl BufRead, limit_bytes: usize) -> Result<Vec<u8>, Box<dyn Error>> {
    let mut text = Vec::new();
    let mut decoder = FrameDecoder::new();
    while !rest.fill_buf()?.is_empty() {
        match decoder.init(&mut rest) {
            Ok(()) => {}
            Err(FrameDecoderError::ReadFrameHeaderError(ReadFrameHeaderError::SkipFrame {
                length,
                ..
            })) => {
                if io::copy(&mut rest.by_ref().take(length.into()), &mut io::sink())?
                    < length.into()
                {
                    return Err("the last frame is truncated".into());
                }
                continue;
            }
            Err(error) => return Err(error.into()),
        }
        while !decoder.is_finished() {
            decoder.decode_blocks(&mut rest, BlockDecodingStrategy::UptoBytes(1 << 20))?;
            decoder.collect_to_writer(&mut text)?;
            if text.len() > limit_bytes {
                return Ok(text);
            }
        }
        let checksum = decoder.get_checksum_from_data();
        if checksum.is_some() && checksum != decoder.get_calculated_checksum() {
            return Err("its checksum is wrong".into());
        }
    }
    Ok(text)
}
