//! Compiles a `.proto` file and its imports, without `protoc`.
//!
//! Squall needs only the wire format. It therefore drops custom options, and with them the need for
//! the files that define them, such as `gogo.proto`, which repositories rarely contain.

use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::LazyLock;

use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FileDescriptorProto, UninterpretedOption,
};
use prost_reflect::{DescriptorPool, MethodDescriptor};
use protox::Compiler;
use protox::file::{File, FileResolver, GoogleFileResolver};
use regex::Regex;

use crate::support::codec;
use crate::support::parse::path::normalize;

/// The parser does not know editions. Their messages have the wire format of proto3.
static EDITION: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r#"(?m)^[ \t]*edition *= *["'][0-9]+["']"#).expect("it is valid"));

/// The services and messages of a `.proto` file.
#[derive(Debug)]
pub(in super::super) struct GrpcSchema {
    pool: DescriptorPool,
    /// The file and the imports that were read.
    pub(in super::super) files: Vec<PathBuf>,
}

#[derive(Default)]
struct ProtoSources {
    found: Vec<PathBuf>,
    missing: Vec<String>,
}

struct ImportResolver {
    roots: Vec<PathBuf>,
    opened: Rc<RefCell<ProtoSources>>,
}

impl GrpcSchema {
    /// Compiles the file at `path`. Its imports are searched beside it, in `import_paths`, and in the
    /// directories above it.
    ///
    /// # Errors
    /// With the file, the line and the cause.
    pub(in super::super) fn load(
        path: &Path,
        import_paths: &[PathBuf],
    ) -> Result<GrpcSchema, String> {
        let path = normalize(path);
        if !path.is_file() {
            return Err(format!("{} is not a file", path.display()));
        }
        let mut roots = Vec::from_iter(path.ancestors().skip(1).map(Path::to_owned));
        roots.splice(1..1, import_paths.iter().map(|it| normalize(it)));
        let opened = Rc::<RefCell<ProtoSources>>::default();
        let resolver = ImportResolver { roots, opened: Rc::clone(&opened) };
        let mut compiler = Compiler::with_file_resolver(resolver);
        let compiled = compiler.open_file(path.file_name().unwrap_or_default()).map(drop);
        let ProtoSources { found, missing } = opened.take();
        // Only this form of the error has its position.
        match compiled {
            Ok(()) => Ok(GrpcSchema { pool: compiler.descriptor_pool(), files: found }),
            Err(error) if missing.is_empty() || error.is_parse() => Err(format!("{error:?}")),
            Err(error) => Err(format!(
                "{error:?}; these imports were not found: {}; add their directory to `import_paths`",
                missing.join(", ")
            )),
        }
    }

    /// Returns the methods that take and return one message.
    pub(super) fn unary_methods(&self) -> Vec<MethodDescriptor> {
        self.methods().into_iter().filter(is_unary).collect()
    }

    fn methods(&self) -> Vec<MethodDescriptor> {
        self.pool.services().flat_map(|service| Vec::from_iter(service.methods())).collect()
    }

    /// Finds `kv.Store/Get` by that name, or by its end, such as `Store.Get` or `Get`.
    pub(super) fn find_method(&self, name: &str) -> Result<MethodDescriptor, String> {
        let ending = format!(".{}", name.trim_start_matches('/').replace('/', "."));
        let mut found = self.methods();
        found.retain(|it| format!(".{}", it.full_name()).ends_with(&ending));
        let list = |all: &[MethodDescriptor]| Vec::from_iter(all.iter().map(short_name)).join(", ");
        match &found[..] {
            [method] if is_unary(method) => Ok(method.clone()),
            [_] => Err(format!("`{name}` is a stream, for which you need a client program")),
            [] if self.unary_methods().is_empty() => {
                Err("the `.proto` file has no service with a unary method".into())
            }
            [] => Err(format!("there is no method `{name}`, only {}", list(&self.unary_methods()))),
            _ => Err(format!("`{name}` is ambiguous; choose among {}", list(&found))),
        }
    }
}

fn is_unary(method: &MethodDescriptor) -> bool {
    !method.is_client_streaming() && !method.is_server_streaming()
}

/// Returns a name such as `Store/Get`.
pub(super) fn short_name(method: &MethodDescriptor) -> String {
    format!("{}/{}", method.parent_service().name(), method.name())
}

impl ImportResolver {
    /// An import often begins with the name of its repository, which a checkout need not have.
    fn locate(&self, name: &str) -> Option<PathBuf> {
        let mut names = vec![name];
        if !name.starts_with("google/") {
            names.extend(name.match_indices('/').map(|(at, _)| &name[at + 1..]));
        }
        let opened = self.opened.borrow();
        let mut paths =
            names.iter().flat_map(|name| self.roots.iter().map(move |it| it.join(name)));
        paths.find(|path| path.is_file() && !opened.found.contains(path))
    }
}

impl FileResolver for ImportResolver {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        if let Ok(well_known) = GoogleFileResolver::new().open_file(name) {
            return Ok(well_known);
        }
        let Some(path) = self.locate(name) else {
            self.opened.borrow_mut().missing.push(name.to_owned());
            return File::from_source(name, "");
        };
        let source = codec::read_file(&path)?;
        self.opened.borrow_mut().found.push(path);
        let source = EDITION.replace(&source, r#"syntax = "proto3""#);
        let mut file = FileDescriptorProto::from(File::from_source(name, &source)?);
        drop_custom_options(&mut file);
        Ok(file.into())
    }
}

fn drop_custom_options(file: &mut FileDescriptorProto) {
    file.options = None;
    for service in &mut file.service {
        service.options = None;
        service.method.iter_mut().for_each(|method| method.options = None);
    }
    file.message_type.iter_mut().for_each(drop_options_of_message);
    file.enum_type.iter_mut().for_each(drop_options_of_enum);
}

fn drop_options_of_message(message: &mut DescriptorProto) {
    if let Some(options) = &mut message.options {
        options.uninterpreted_option.retain(is_standard);
    }
    for options in message.field.iter_mut().flat_map(|field| &mut field.options) {
        options.uninterpreted_option.retain(is_standard);
    }
    message.oneof_decl.iter_mut().for_each(|choice| choice.options = None);
    message.nested_type.iter_mut().for_each(drop_options_of_message);
    message.enum_type.iter_mut().for_each(drop_options_of_enum);
}

fn drop_options_of_enum(declared: &mut EnumDescriptorProto) {
    if let Some(options) = &mut declared.options {
        options.uninterpreted_option.retain(is_standard);
    }
    declared.value.iter_mut().for_each(|value| value.options = None);
}

fn is_standard(option: &UninterpretedOption) -> bool {
    option.name.iter().all(|part| !part.is_extension && part.name_part != "features")
}
