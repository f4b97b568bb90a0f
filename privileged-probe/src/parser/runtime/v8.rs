//! Describes V8 for `struct v8`. V8 exports its offsets and type tags as `v8dbg_*` symbols.

use super::{Image, Runtime, narrow};
use ebpf_abi::Language;
use object::ReadRef;

pub(super) fn describe<'d, R: ReadRef<'d>>(image: &Image<'_, 'd, R>) -> Option<Runtime> {
    // A field's symbol ends with its C++ type, whose spelling changes between versions.
    let value = |prefix: &str| {
        let prefix = format!("v8dbg_{prefix}");
        image
            .symbols
            .iter()
            .find(|(name, _)| name.starts_with(&prefix))
            .map(|(_, symbol)| image.number(symbol.start, 4))
    };
    value("TaggedSize").filter(|size| *size == 8)?;
    let first_function = value("FirstJSFunctionType").or_else(|| value("type_JSFunction__"))?;
    let numbers = [
        value("class_Map__instance_type__")?,
        value("FirstNonstringType")?,
        first_function,
        value("LastJSFunctionType").unwrap_or(first_function + 14),
        value("type_SharedFunctionInfo__")?,
        value("type_ScopeInfo__")?,
        value("type_Script__")?,
        value("class_JSFunction__shared__")?,
        value("class_SharedFunctionInfo__name_or_scope_info__")?,
        value("class_SharedFunctionInfo__script")?,
        value("class_Script__name__")?,
        value("scopeinfo_idx_ncontextlocals")?,
        value("scopeinfo_idx_first_vars")?,
        value("class_String__length__")?,
        value("class_SeqOneByteString__chars__")?,
    ];
    Some(Runtime { language: Language::JavaScript, addresses: Vec::new(), numbers: narrow(&numbers)? })
}
