//! The JavaScript object that lends a keyring its connection and store.

use std::time::Duration;

use bytes::Bytes;
use js_sys::{Array, Uint8Array};
use prost::Message;
use skein_keys::keyring::{Host, Row};
use skein_model::{Code, RequestError};
use skein_protocol::operation::Operation;
use skein_protocol::proto;
use wasm_bindgen::prelude::*;

#[wasm_bindgen(typescript_custom_section)]
const DECLARATION: &str = "
export type Row = [name: string, value: Uint8Array | undefined];

export interface Host {
  /** Rejects with an encoded `Error` message. */
  request(operation: string, body: Uint8Array): Promise<Uint8Array>;
  read(names: string[]): Promise<(Uint8Array | undefined)[]>;
  write(expected: Row[], changes: Row[]): Promise<boolean>;
  stateChanged(): void;
}";

#[wasm_bindgen]
extern "C" {
    /// See `skein_keys::keyring::Host`.
    #[wasm_bindgen(typescript_type = "Host")]
    pub type JsHost;

    #[wasm_bindgen(method, catch, js_name = request)]
    async fn send(this: &JsHost, operation: &str, body: Vec<u8>) -> Result<JsValue, JsValue>;
    #[wasm_bindgen(method, catch, js_name = read)]
    async fn read_rows(this: &JsHost, names: Array) -> Result<JsValue, JsValue>;
    #[wasm_bindgen(method, catch, js_name = write)]
    async fn write_rows(this: &JsHost, expected: Array, changes: Array) -> Result<JsValue, JsValue>;
    #[wasm_bindgen(method, js_name = stateChanged)]
    fn report_change(this: &JsHost);
}

impl Host for JsHost {
    async fn request(&self, operation: Operation, body: Vec<u8>) -> Result<Bytes, RequestError> {
        match self.send(operation.name(), body).await {
            Ok(reply) => Ok(bytes_of(&reply).unwrap_or_default().into()),
            Err(thrown) => {
                let error = proto::Error::decode(&bytes_of(&thrown).unwrap_or_default()[..]).unwrap_or_default();
                let code = Code::from_number(error.code).unwrap_or(Code::Internal);
                Err(RequestError::later(code, error.message, Duration::from_millis(error.retry_after_ms)))
            }
        }
    }

    async fn read(&self, names: Vec<String>) -> Result<Vec<Option<Vec<u8>>>, String> {
        let values = self.read_rows(names.iter().map(JsValue::from).collect()).await.map_err(describe)?;
        Ok(Array::from(&values).iter().map(|value| bytes_of(&value)).collect())
    }

    async fn write(&self, expected: Vec<Row>, changes: Vec<Row>) -> Result<bool, String> {
        Ok(self.write_rows(to_js(expected), to_js(changes)).await.map_err(describe)?.is_truthy())
    }

    fn state_changed(&self) {
        self.report_change();
    }
}

fn to_js(rows: Vec<Row>) -> Array {
    let value = |bytes: Option<Vec<u8>>| bytes.map_or(JsValue::UNDEFINED, |bytes| Uint8Array::from(&bytes[..]).into());
    rows.into_iter().map(|(name, bytes)| Array::of2(&name.into(), &value(bytes))).collect()
}

fn bytes_of(value: &JsValue) -> Option<Vec<u8>> {
    (!value.is_undefined()).then(|| Uint8Array::new(value).to_vec())
}

fn describe(thrown: JsValue) -> String {
    thrown.dyn_into::<js_sys::Error>().map_or_else(|_| "unknown error".into(), |error| error.message().into())
}
