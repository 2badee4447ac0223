use ring::rand::{SecureRandom as _, SystemRandom};

use super::*;

fn backup(passphrase: Option<&Passphrase>, snapshot: &[u8]) -> Vec<u8> {
    let pki = [("encryption.yaml".to_owned(), "key".to_owned())].into();
    let manifest = Manifest { pki, ..Manifest::default() };
    let mut file = Vec::new();
    write(&mut file, passphrase, &manifest, |output| Ok(output.write_all(snapshot)?)).unwrap();
    file
}

fn snapshot_of(file: &[u8], passphrase: Option<&Passphrase>) -> Result<Vec<u8>, String> {
    let mut snapshot = Vec::new();
    let result = read(file, passphrase, |_, input| Ok(input.read_to_end(&mut snapshot)?));
    result.map(|_| snapshot).map_err(|error| format!("{error:#}"))
}

#[test]
fn every_changed_missing_or_added_byte_is_detected() {
    let file = backup(None, b"snapshot");
    assert_eq!(snapshot_of(&file, None).unwrap(), b"snapshot");
    for at in 0..file.len() {
        let mut changed = file.clone();
        changed[at] ^= 1;
        for damaged in [&changed, &file[..at]] {
            let error = snapshot_of(damaged, None).unwrap_err();
            assert!(error.contains(if at < MAGIC.len() { "not a Trireme backup" } else { "damaged" }), "{at}: {error}");
        }
    }
    assert!(snapshot_of(&[&file[..], &[0]].concat(), None).unwrap_err().contains("damaged"));
}

#[test]
fn a_later_format_is_named() {
    let file = Header { version: 99, salt: None }.encode();
    assert!(snapshot_of(&file, None).unwrap_err().contains("it has format 99"));
}

#[test]
fn a_backup_that_powershell_has_re_encoded_is_recognized() {
    let text = String::from_utf8_lossy(&backup(None, b"snapshot")).into_owned();
    let file: Vec<u8> = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert!(snapshot_of(&file, None).unwrap_err().contains("PowerShell"));
}

#[test]
fn a_wrong_passphrase_is_distinguished_from_damage() {
    let [right, wrong] = ["right", "wrong"].map(|text| Passphrase::new(text.into()).unwrap());
    // Random data does not compress, so it takes several chunks.
    let mut snapshot = vec![0; 3 * cipher::CHUNK_SIZE];
    SystemRandom::new().fill(&mut snapshot).unwrap();
    let mut file = backup(Some(&right), &snapshot);

    assert!(snapshot_of(&file, Some(&right)).unwrap() == snapshot);
    assert!(snapshot_of(&file, Some(&wrong)).unwrap_err().contains("passphrase is wrong"));
    assert!(snapshot_of(&file, None).unwrap_err().contains("--passphrase-file"));
    assert!(snapshot_of(&backup(None, b""), Some(&right)).unwrap_err().contains("not encrypted"));

    file[2 * cipher::CHUNK_SIZE] ^= 1;
    assert!(snapshot_of(&file, Some(&right)).unwrap_err().contains("damaged"));

    // A recomputed checksum does not hide the change.
    let mut forged = Vec::new();
    let mut output = ChecksumWriter::new(&mut forged);
    output.write_all(&file[..file.len() - 32]).unwrap();
    output.finish().unwrap();
    assert!(snapshot_of(&forged, Some(&right)).unwrap_err().contains("was modified"));
}
