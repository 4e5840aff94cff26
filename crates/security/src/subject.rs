//! The subject of a certificate as text, in the spelling of Java's `X500Principal.getName()` (RFC 2253).
//!
//! Access lists that come from ZooKeeper name their users in this form, and the names are compared as strings.

use tokio_rustls::rustls::pki_types::CertificateDer;
use webpki::EndEntityCert;
use yasna::models::{ObjectIdentifier, TaggedDerValue};
use yasna::tags::{TAG_BMPSTRING, TAG_SEQUENCE, TAG_TELETEXSTRING};
use yasna::{ASN1Result, BERReader};

/// Returns the subject of a certificate, for example `CN=kafka,O=Example`.
pub(crate) fn distinguished_name(certificate: &CertificateDer<'_>) -> Option<String> {
    format_name(EndEntityCert::try_from(certificate).ok()?.subject())
}

/// Formats the encoded content of a subject. webpki returns it without the enclosing ASN.1 sequence, so that is added
/// again for the parser. RFC 2253 lists the parts in reverse order.
fn format_name(content: &[u8]) -> Option<String> {
    let whole = TaggedDerValue::from_tag_pc_and_bytes(TAG_SEQUENCE, yasna::PCBit::Constructed, content.to_vec());
    let whole = yasna::construct_der(|writer| writer.write_tagged_der(&whole));
    let part = |reader: BERReader<'_, '_>| reader.collect_set_of(attribute).map(|attributes| attributes.join("+"));
    let mut parts = yasna::parse_ber(&whole, |reader| reader.collect_sequence_of(part)).ok()?;
    parts.reverse();
    Some(parts.join(","))
}

/// Formats one attribute as `NAME=value`. If the attribute has no keyword, or its value is not a string, the encoded
/// value is written in hexadecimal after a `#`.
fn attribute(reader: BERReader<'_, '_>) -> ASN1Result<String> {
    let (kind, value): (ObjectIdentifier, _) =
        reader.read_sequence(|fields| Ok((fields.next().read_oid()?, fields.next().read_tagged_der()?)))?;
    let keyword = KEYWORDS.iter().find(|(_, known)| **known == kind.components()[..]).map(|(keyword, _)| *keyword);
    let name = keyword.map_or_else(|| kind.to_string(), str::to_owned);
    Ok(match keyword.and_then(|_| text(&value)) {
        Some(text) => format!("{name}={}", escaped(&text)),
        None => {
            let encoded = yasna::construct_der(|writer| writer.write_tagged_der(&value));
            format!("{name}=#{}", encoded.iter().map(|byte| format!("{byte:02x}")).collect::<String>())
        }
    })
}

fn text(value: &TaggedDerValue) -> Option<String> {
    match value.tag() {
        TAG_TELETEXSTRING => Some(value.value().iter().copied().map(char::from).collect()),
        TAG_BMPSTRING => {
            let units = value.value().as_chunks().0.iter().copied().map(u16::from_be_bytes);
            char::decode_utf16(units).map(Result::ok).collect()
        }
        _ => value.as_str().map(str::to_owned),
    }
}

/// Escapes the characters that are special in a distinguished name, and the spaces at both ends.
fn escaped(text: &str) -> String {
    let inner = text.len() - text.trim_start_matches(' ').len()..text.trim_end_matches(' ').len();
    let is_escaped = |place: usize, c: char| ",=+<>#;\"\\".contains(c) || !inner.contains(&place);
    text.char_indices().flat_map(|(place, c)| is_escaped(place, c).then_some('\\').into_iter().chain([c])).collect()
}

/// The attributes that have a name. All others, including the email address, are written as their object identifiers.
const KEYWORDS: [(&str, &[u64]); 9] = [
    ("CN", &[2, 5, 4, 3]),
    ("C", &[2, 5, 4, 6]),
    ("L", &[2, 5, 4, 7]),
    ("ST", &[2, 5, 4, 8]),
    ("STREET", &[2, 5, 4, 9]),
    ("O", &[2, 5, 4, 10]),
    ("OU", &[2, 5, 4, 11]),
    ("UID", &[0, 9, 2342, 19_200_300, 100, 1, 1]),
    ("DC", &[0, 9, 2342, 19_200_300, 100, 1, 25]),
];

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DistinguishedName, DnType, DnValue, KeyPair};

    use super::*;

    fn subject() -> Vec<u8> {
        let (mut params, mut name) = (CertificateParams::default(), DistinguishedName::new());
        name.push(DnType::OrganizationName, "Müller, Inc. ");
        name.push(DnType::CommonName, "a,CN=admin");
        name.push(DnType::from_oid(&[1, 2, 840, 113_549, 1, 9, 1]), DnValue::Ia5String("a@b".try_into().unwrap()));
        params.distinguished_name = name;
        let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
        webpki::EndEntityCert::try_from(certificate.der()).unwrap().subject().to_vec()
    }

    #[test]
    fn a_subject_has_its_last_part_first_and_no_value_can_pose_as_another_part() {
        let expected = r"1.2.840.113549.1.9.1=#1603614062,CN=a\,CN\=admin,O=Müller\, Inc.\ ";
        assert_eq!(format_name(&subject()).as_deref(), Some(expected));
    }

    #[test]
    fn a_damaged_subject_is_refused_or_differs() {
        let whole = subject();
        for place in 0..whole.len() {
            assert_ne!(format_name(&whole[..place]), format_name(&whole));
            let mut changed = whole.clone();
            changed[place] ^= 0x81;
            assert_ne!(format_name(&changed), format_name(&whole), "{place}");
        }
    }
}
