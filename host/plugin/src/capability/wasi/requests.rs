//! Replace some of wasmtime's functions for HTTP requests.

use wasmtime::component::{ComponentNamedList, Lift, Linker, Resource};
use wasmtime_wasi::p2::Pollable;
use wasmtime_wasi_http::p2::bindings::http::outgoing_handler::Host as Handler;
use wasmtime_wasi_http::p2::bindings::http::types::{HostOutgoingRequest as Setters, Method, RequestOptions, Scheme};
use wasmtime_wasi_http::p2::types::HostOutgoingRequest;
use wasmtime_wasi_http::{WasiHttpCtxView, WasiHttpView};

use super::VERSION;
use crate::capability::CallState;
use crate::egress::MAX_URL_BYTES;

type Request = Resource<HostOutgoingRequest>;

/// Completes a request at once if the call may send none. wasmtime refuses it on another thread, and a deterministic callback could
/// count how long that takes.
pub(super) fn deny_at_once(linker: &mut Linker<CallState>) -> wasmtime::Result<()> {
    let mut handler = linker.instance(&format!("wasi:http/outgoing-handler@{VERSION}"))?;
    handler.func_wrap_async("handle", |mut store, (request, options): (Request, Option<Resource<RequestOptions>>)| {
        Box::new(async move {
            let state = store.data_mut();
            let handled = Handler::handle(&mut state.http(), request, options);
            let response = match handled {
                Ok(response) => response,
                Err(error) => return Ok((Err(error.downcast()?),)),
            };
            if state.wasi.as_ref().is_none_or(|wasi| wasi.hooks.denies_all()) {
                state.table.get_mut(&response)?.ready().await;
            }
            Ok((Ok(response),))
        })
    })
}

/// Rejects strings longer than [`MAX_URL_BYTES`]. wasmtime would keep them, at any length, until the guest drops the request.
pub(super) fn limit_string_lengths(linker: &mut Linker<CallState>) -> wasmtime::Result<()> {
    let text = |text: &Option<String>| text.as_ref().map_or(0, String::len);
    setter(linker, "set-path-with-query", text, |http, request, path| {
        Setters::set_path_with_query(http, request, path)
    })?;
    setter(linker, "set-authority", text, |http, request, authority| Setters::set_authority(http, request, authority))?;
    let scheme = |scheme: &Option<Scheme>| match scheme {
        Some(Scheme::Other(name)) => name.len(),
        _ => 0,
    };
    setter(linker, "set-scheme", scheme, |http, request, scheme| Setters::set_scheme(http, request, scheme))?;
    let method = |method: &Method| match method {
        Method::Other(name) => name.len(),
        _ => 0,
    };
    setter(linker, "set-method", method, |http, request, method| Setters::set_method(http, request, method))?;
    Ok(())
}

fn setter<V: 'static>(
    linker: &mut Linker<CallState>,
    name: &str,
    len: fn(&V) -> usize,
    set: fn(&mut WasiHttpCtxView<'_>, Request, V) -> wasmtime::Result<Result<(), ()>>,
) -> wasmtime::Result<()>
where
    (Request, V): ComponentNamedList + Lift,
{
    let is_path = name == "set-path-with-query";
    let mut types = linker.instance(&format!("wasi:http/types@{VERSION}"))?;
    types.func_wrap(&format!("[method]outgoing-request.{name}"), move |mut store, (request, value): (Request, V)| {
        let done =
            if len(&value) > MAX_URL_BYTES { Err(()) } else { set(&mut store.data_mut().http(), request, value)? };
        if is_path && done.is_err() {
            // The guest's error has no reason. The path is not quoted, because it may hold an API key.
            store.data().log.hint.set("a URL's path or query is refused: percent-encode spaces (%20) and other special characters, and use at most 8 KiB");
        }
        Ok((done,))
    })
}
