//! `skein_keys::keyring`, exported to the TypeScript SDK. The crate is empty on any other target than WebAssembly.
//!
//! Records and messages cross as protobuf. A refusal is thrown as an encoded `Error` message, and a failure of the store as a
//! string.

#![cfg(target_arch = "wasm32")]

mod convert;
mod host;

use js_sys::{Array, Uint8Array};
use prost::Message;
use skein_ids::{ClientMsgId, MediaId, SeqId, UserId};
use skein_keys::keyring::{self, Failure, Incoming, Notice, NoticeKind, Place};
use skein_keys::{DeviceId, FileKey, RecoveryKey};
use skein_model::{Code, RequestError};
use skein_protocol::proto;
use wasm_bindgen::prelude::*;

use convert::{Messages, Records, conversation_of, decode, id_of, object, thrown};
use host::JsHost;

type Thrown<T> = Result<T, JsValue>;

/// Returns a new recovery key, in its written form.
#[wasm_bindgen(js_name = createRecoveryKey)]
pub fn create_recovery_key() -> String {
    RecoveryKey::generate().to_text()
}

/// Decrypts a download with `EncryptedFile.secret`.
#[wasm_bindgen(js_name = decryptFile)]
pub fn decrypt_file(secret: &[u8], sealed: &[u8]) -> Thrown<Vec<u8>> {
    FileKey::decode(secret).and_then(|key| key.decrypt(sealed)).map_err(|error| thrown(error.into()))
}

/// One user's keys. Each method is that of `skein_keys::keyring::Keyring`.
#[wasm_bindgen]
pub struct Keyring(keyring::Keyring<JsHost>);

#[wasm_bindgen]
#[expect(missing_docs, reason = "each method has the documentation of the one that it calls")]
impl Keyring {
    #[wasm_bindgen(constructor)]
    pub fn new(host: JsHost, user: u64) -> Keyring {
        Keyring(keyring::Keyring::new(host, UserId(user)))
    }

    #[wasm_bindgen(unchecked_return_type = "unknown")]
    pub async fn state(&self) -> Thrown<JsValue> {
        Ok(convert::state(self.0.state().await.map_err(thrown)?))
    }

    pub async fn connected(&self, history: Vec<u8>) -> Thrown<()> {
        self.0.connected(&history).await.map_err(thrown)
    }

    #[wasm_bindgen(js_name = rolledBack)]
    pub async fn rolled_back(&self) -> Thrown<()> {
        self.0.rolled_back().await.map_err(thrown)
    }

    pub async fn refresh(&self) -> Thrown<()> {
        self.0.refresh().await.map_err(thrown)
    }

    pub async fn maintain(&self) -> Thrown<()> {
        self.0.maintain().await.map_err(thrown)
    }

    pub async fn enroll(&self, key: String, replace: Option<String>) -> Thrown<()> {
        let key = key.parse().map_err(|error: skein_keys::Error| thrown(bad_field(error)))?;
        self.0.enroll(&key, replace.as_deref()).await.map_err(thrown)
    }

    #[wasm_bindgen(unchecked_return_type = "unknown[]")]
    pub async fn devices(&self) -> Thrown<Array> {
        Ok(self.0.devices().await.map_err(thrown)?.into_iter().map(convert::device).collect())
    }

    #[wasm_bindgen(js_name = removeDevice)]
    pub async fn remove_device(&self, id: Vec<u8>) -> Thrown<()> {
        self.0.remove_device(DeviceId(id_of(&id)?)).await.map_err(thrown)
    }

    pub async fn encrypt(&self, conversation: Vec<u8>) -> Thrown<u64> {
        Ok(self.0.encrypt(conversation_of(&conversation)?).await.map_err(thrown)?.0)
    }

    #[wasm_bindgen(js_name = encryptedFrom)]
    pub async fn encrypted_from(&self, conversation: Vec<u8>) -> Thrown<u64> {
        Ok(self.0.encrypted_from(conversation_of(&conversation)?).await.map_err(thrown)?.unwrap_or_default().0)
    }

    pub async fn readers(&self, conversation: Vec<u8>) -> Thrown<Vec<u64>> {
        Ok(self
            .0
            .readers(conversation_of(&conversation)?)
            .await
            .map_err(thrown)?
            .into_iter()
            .map(|user| user.0)
            .collect())
    }

    pub async fn provenance(&self, conversation: Vec<u8>, seq: u64) -> Thrown<String> {
        Ok(convert::provenance(self.0.provenance(conversation_of(&conversation)?, SeqId(seq)).await.map_err(thrown)?)
            .into())
    }

    #[wasm_bindgen(js_name = safetyNumber, unchecked_return_type = "unknown")]
    pub async fn safety_number(&self, user: u64) -> Thrown<JsValue> {
        let number = self.0.safety_number(UserId(user)).await.map_err(thrown)?;
        Ok(object([("digits", number.digits.into()), ("verified", number.is_verified.into())]))
    }

    #[wasm_bindgen(js_name = setVerified)]
    pub async fn set_verified(&self, user: u64, digits: String, is_verified: bool) -> Thrown<()> {
        self.0.set_verified(UserId(user), &digits, is_verified).await.map_err(thrown)
    }

    pub async fn dismiss(&self, kind: String, user: u64, conversation: Vec<u8>) -> Thrown<()> {
        let found = (1..).map_while(NoticeKind::from_number).find(|one| convert::notice_kind(*one) == kind);
        let kind = found.ok_or_else(|| thrown(bad_field("there is no such kind of notice")))?;
        self.0.dismiss(Notice::new(kind, UserId(user), conversation_of(&conversation)?)).await.map_err(thrown)
    }

    /// Takes a `Deliver`. `version_of` is the message whose versions its records are, or 0. Returns for each record a
    /// `Payload`, the reason why it is unreadable, `null` for an unusable edit, or `undefined`.
    #[wasm_bindgen(unchecked_return_type = "(Uint8Array | string | null | undefined)[]")]
    pub async fn open(&self, history: Vec<u8>, records: Vec<u8>, is_delivered: bool, version_of: u64) -> Thrown<Array> {
        let place = match version_of {
            0 if is_delivered => Place::Delivered,
            0 => Place::History,
            seq => Place::Version(SeqId(seq)),
        };
        let records = decode::<Records>(&records)?.records.into_iter().map(|record| Incoming::new(record, place));
        Ok(self
            .0
            .open(&history, &Vec::from_iter(records))
            .await
            .map_err(thrown)?
            .into_iter()
            .map(convert::opened)
            .collect())
    }

    /// Takes a `Send` with the messages of one conversation, and returns one with the first of them encrypted.
    pub async fn seal(&self, history: Vec<u8>, conversation: Vec<u8>, send: Vec<u8>) -> Thrown<Vec<u8>> {
        let payloads = decode::<Messages>(&send)?.into_payloads()?;
        let sealed = self.0.seal(conversation_of(&conversation)?, &history, &payloads).await.map_err(thrown)?;
        Ok(Messages::of_sealed(conversation.into(), &payloads, sealed).encode_to_vec())
    }

    /// Takes a `Send` with the encrypted messages that got `stale_key`.
    pub async fn refused(&self, conversation: Vec<u8>, send: Vec<u8>) -> Thrown<()> {
        let payloads = decode::<Messages>(&send)?.into_payloads()?;
        let envelopes = Vec::from_iter(payloads.into_iter().map(|(id, message)| (id, message.content)));
        self.0.refused(conversation_of(&conversation)?, &envelopes).await.map_err(thrown)
    }

    /// Takes an `EditMessage`.
    pub async fn edit(&self, history: Vec<u8>, edit: Vec<u8>) -> Thrown<u64> {
        Ok(self.0.edit(&history, decode::<proto::EditMessage>(&edit)?.into()).await.map_err(thrown)?.0)
    }

    #[wasm_bindgen(js_name = signedMessage)]
    pub async fn signed_message(&self, conversation: Vec<u8>, seq: u64) -> Thrown<Vec<u8>> {
        self.0.signed_message(conversation_of(&conversation)?, SeqId(seq)).await.map_err(thrown)
    }

    /// Returns the key and the ciphertext.
    #[wasm_bindgen(js_name = encryptFile, unchecked_return_type = "[Uint8Array, Uint8Array<ArrayBuffer>]")]
    pub async fn encrypt_file(&self, request: Vec<u8>, file: Vec<u8>) -> Thrown<Array> {
        let request = ClientMsgId(u128::from_be_bytes(id_of(&request)?));
        let (key, sealed) = self.0.encrypt_file(request, &file).await.map_err(thrown)?;
        Ok([key.encode(), sealed].iter().map(|bytes| Uint8Array::from(&bytes[..])).collect())
    }

    /// Takes an `EncryptedFile`.
    pub async fn uploaded(&self, file: Vec<u8>) -> Thrown<()> {
        self.0.uploaded(decode(&file)?).await.map_err(thrown)
    }

    /// Returns an `EncryptedFile`.
    pub async fn file(&self, media: u64) -> Thrown<Option<Vec<u8>>> {
        Ok(self.0.file(MediaId(media)).await.map_err(thrown)?.map(|file| file.encode_to_vec()))
    }

    /// Takes a `CallSignal`, and returns the `data` to send.
    #[wasm_bindgen(js_name = sealSignal)]
    pub async fn seal_signal(&self, history: Vec<u8>, signal: Vec<u8>) -> Thrown<String> {
        let proto::CallSignal { conversation, seq_id, number, data, .. } = decode(&signal)?;
        self.0
            .seal_signal(&history, (conversation_of(&conversation)?, SeqId(seq_id)), number, &data)
            .await
            .map_err(thrown)
    }

    /// Takes a `CallSignal`, and returns its plaintext.
    #[wasm_bindgen(js_name = openSignal)]
    pub async fn open_signal(&self, signal: Vec<u8>) -> Thrown<String> {
        let proto::CallSignal { conversation, seq_id, number, data, .. } = decode(&signal)?;
        self.0.open_signal((conversation_of(&conversation)?, SeqId(seq_id)), number, &data).await.map_err(thrown)
    }
}

fn bad_field(why: impl ToString) -> Failure {
    RequestError::new(Code::BadField, why.to_string()).into()
}
