//! Decodes gzip, Zstandard and UTF-16, each recognized by its first bytes.

use std::borrow::Cow;
use std::io::Read;

use flate2::read::MultiGzDecoder;
use ruzstd::decoding::errors::{FrameDecoderError, ReadFrameHeaderError};
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};

const GZIP: &[u8] = b"\x1f\x8b";
const ZSTD: &[u8] = b"\x28\xb5\x2f\xfd";
const UTF_16: &[u8] = b"\xff\xfe";

/// Magic numbers of containers that are not supported.
const UNSUPPORTED: [(&[u8], &str); 4] = [
    (b"PK\x03\x04", "a zip archive or a spreadsheet"),
    (b"BZh91AY", "a bzip2 file"),
    (b"\xfd7zXZ", "an xz file"),
    (b"PAR1", "a Parquet file"),
];

/// Why a file could not be decoded.
pub(crate) enum UnpackError {
    TooLarge,
    Malformed(String),
}

/// Returns the decoded text of `file`. Fails if that text is longer than `limit_bytes`.
pub(crate) fn unpack(file: Cow<'_, [u8]>, limit_bytes: usize) -> Result<Cow<'_, [u8]>, UnpackError> {
    let malformed =
        |expected: &str, error: String| UnpackError::Malformed(format!("expected {expected}: {error}"));
    let text = if file.starts_with(GZIP) {
        let mut text = Vec::new();
        let mut decoder = MultiGzDecoder::new(&*file).take((limit_bytes as u64).saturating_add(1));
        decoder.read_to_end(&mut text).map_err(|error| malformed("a whole gzip file", error.to_string()))?;
        text.into()
    } else if file.starts_with(ZSTD) {
        unpack_zstd(&file, limit_bytes).map_err(|error| malformed("a whole zstd file", error))?.into()
    } else if let Some(bytes) = file.strip_prefix(UTF_16) {
        let unit = |bytes: &[u8]| u16::from_le_bytes([bytes[0], bytes.get(1).copied().unwrap_or(0)]);
        let text = String::from_utf16(&bytes.chunks(2).map(unit).collect::<Vec<u16>>());
        text.map_err(|error| malformed("UTF-16", error.to_string()))?.into_bytes().into()
    } else if let Some((_, found)) = UNSUPPORTED.iter().find(|(magic, _)| file.starts_with(magic)) {
        return Err(UnpackError::Malformed(format!(
            "expected a text, or one compressed with gzip or zstd, found {found}. Unpack it first"
        )));
    } else {
        file
    };
    if text.len() > limit_bytes { Err(UnpackError::TooLarge) } else { Ok(text) }
}

/// Decodes all frames, but stops soon after `limit_bytes`.
fn unpack_zstd(mut rest: &[u8], limit_bytes: usize) -> Result<Vec<u8>, String> {
    let mut text = Vec::new();
    let mut decoder = FrameDecoder::new();
    while !rest.is_empty() {
        match decoder.init(&mut rest) {
            Ok(()) => {}
            Err(FrameDecoderError::ReadFrameHeaderError(ReadFrameHeaderError::SkipFrame {
                length, ..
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
