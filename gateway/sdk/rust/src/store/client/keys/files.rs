//! Encrypts uploads, and decrypts downloads. A file is in memory meanwhile.

use std::io::Write;
use std::path::Path;

use skein_ids::{ClientMsgId, MediaId};
use skein_keys::FileKey;
use skein_model::{Download, MediaAbout};
use skein_protocol::proto;

use crate::TransferProgress;
use crate::private_file::PartFile;
use crate::store::client::{SharedClientState, StoreError};

impl SharedClientState {
    /// Returns what the server is told of a file, the bytes to upload, and their key.
    pub(in crate::store::client) async fn encrypt_upload(
        &self,
        request: ClientMsgId,
        path: &Path,
        about: &MediaAbout,
    ) -> Result<(MediaAbout, Vec<u8>, Vec<u8>), StoreError> {
        let file = tokio::fs::read(path).await.map_err(|error| StoreError::of_file(path, &error))?;
        let (key, sealed) = self.keyring().await?.encrypt_file(request, &file).await?;
        let about = MediaAbout {
            conversation: about.conversation,
            size: sealed.len() as u64,
            hash: key.hash(),
            ..MediaAbout::default()
        };
        Ok((about, sealed, key.encode()))
    }

    pub(in crate::store::client) async fn remember_upload(
        &self,
        media: MediaId,
        about: &MediaAbout,
        key: Vec<u8>,
    ) -> Result<(), StoreError> {
        let (r#type, name) = (about.mime.clone(), about.name.clone());
        let file = proto::EncryptedFile { media: media.0, secret: key.into(), r#type, name, size: about.size };
        Ok(self.keyring().await?.uploaded(file).await?)
    }

    /// A file's name, type and size. Those of an encrypted one are in its message.
    pub(in crate::store::client) async fn describe_file(
        &self,
        media: MediaId,
        download: &Download,
    ) -> Result<MediaAbout, StoreError> {
        Ok(about_of(download, self.keyring().await?.file(media).await?.as_ref()))
    }

    /// Downloads a file to the path `to`, and decrypts it if it is encrypted.
    pub(in crate::store::client) async fn save_download(
        &self,
        (media, download): (MediaId, &Download),
        to: &Path,
        on_progress: impl FnMut(TransferProgress) + Send,
    ) -> Result<MediaAbout, StoreError> {
        let (file, transfers) = (self.keyring().await?.file(media).await?, self.transfers()?);
        let Some(secret) = file.as_ref().map(|file| file.secret.clone()) else {
            transfers.download_to_file(download, to, on_progress).await?;
            return Ok(about_of(download, None));
        };
        let (target, cannot_write) = (to.to_owned(), |error| StoreError::of_file(to, &error));
        let (sealed, _) = PartFile::create_in(directory_of(to)).map_err(cannot_write)?;
        transfers.download_to_file(download, sealed.path(), on_progress).await?;
        let decrypt = tokio::task::spawn_blocking(move || decrypt_to(sealed.path(), &secret, &target));
        decrypt.await.unwrap_or_else(|error| Err(error.into())).map_err(cannot_write)?;
        Ok(about_of(download, file.as_ref()))
    }
}

fn decrypt_to(sealed: &Path, secret: &[u8], to: &Path) -> std::io::Result<()> {
    let sealed = std::fs::read(sealed)?;
    let plain = FileKey::decode(secret).and_then(|key| key.decrypt(&sealed)).map_err(std::io::Error::other)?;
    let (part, mut file) = PartFile::create_in(directory_of(to))?;
    file.write_all(&plain)?;
    file.sync_all()?;
    part.rename(to)
}

fn directory_of(path: &Path) -> &Path {
    path.parent().unwrap_or(Path::new(""))
}

/// The hash of an encrypted file stays that of its ciphertext.
fn about_of(download: &Download, file: Option<&proto::EncryptedFile>) -> MediaAbout {
    let about = MediaAbout::clone(&download.about);
    match file {
        Some(file) => MediaAbout { size: file.size, mime: file.r#type.clone(), name: file.name.clone(), ..about },
        None => about,
    }
}
