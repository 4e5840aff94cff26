//! Finds the text encoding that a user names for the input table of `tenure map`.
//!
//! `encoding_rs` knows only the names ("labels") of the WHATWG Encoding Standard, such as `shift_jis`. Users also type
//! the names from Python, `iconv` and Windows, such as `cp932`, so several spellings of a name are tried.

use encoding_rs::{Encoding, UTF_16BE, UTF_16LE};

/// Finds an encoding by its name. It must be UTF-16, or an encoding in which the bytes of CR and LF always end a line.
pub(super) fn find(name: &str) -> Result<&'static Encoding, &'static str> {
    let bare = name.to_ascii_lowercase().replace(['-', '_', ' '], "");
    let code_page = ["cp", "windows", "win", "ms"].iter().find_map(|prefix| bare.strip_prefix(prefix)).unwrap_or(&bare);
    [name, &name.replace('_', "-"), &bare, label_of(code_page), &format!("windows-{code_page}")]
        .iter()
        .find_map(|label| Encoding::for_label(label.as_bytes()))
        .filter(|encoding| encoding.is_ascii_compatible() || [UTF_16LE, UTF_16BE].contains(encoding))
        .ok_or("use for example windows-1252, macintosh, shift_jis or gbk, or convert the table to UTF-8 with `iconv`")
}

/// Returns the web's label for the number of a code page, or for a name without punctuation.
fn label_of(name: &str) -> &str {
    match name {
        "65001" | "utf8sig" | "utf8bom" | "utf8mb4" => "utf-8",
        "utf16" | "utf16le" => "utf-16le",
        "utf16be" => "utf-16be",
        "932" | "shiftjis" => "shift_jis",
        "936" | "euccn" => "gbk",
        "949" | "euckr" | "uhc" => "euc-kr",
        "950" | "big5hkscs" => "big5",
        "eucjp" => "euc-jp",
        "koi8r" => "koi8-r",
        "koi8u" => "koi8-u",
        "latin7" => "iso-8859-13",
        "latin8" => "iso-8859-14",
        "latin9" => "iso-8859-15",
        "latin10" | "iso885916" => "iso-8859-16",
        "macroman" => "macintosh",
        "maccyrillic" => "x-mac-cyrillic",
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_encoding_has_its_usual_names() {
        for (expected, names) in [
            (Some("windows-1252"), "latin-1 Latin_1 iso8859_1 WIN1252 cp-1252 1252 us_ascii"),
            (Some("UTF-8"), "utf-8-sig utf_8 UTF-8-BOM cp65001"),
            (Some("UTF-16LE"), "utf-16 utf_16_le"),
            (Some("Shift_JIS"), "cp932 shift_jis windows-31j"),
            (Some("GBK"), "cp936 MS936"),
            (Some("EUC-KR"), "cp949 euc_kr"),
            (Some("Big5"), "cp950"),
            (Some("windows-874"), "cp874 tis_620"),
            (Some("macintosh"), "macroman mac_roman"),
            (None, "ansi cp cp850 utf-32 iso-2022-jp"),
        ] {
            for name in names.split(' ') {
                assert_eq!(find(name).ok().map(Encoding::name), expected, "{name}");
            }
        }
    }
}
