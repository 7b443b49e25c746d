//! Compiles Protobuf schemas that users have supplied, without access to files.

use std::collections::BTreeMap;

use prost::Message as _;
use prost_reflect::prost_types::{FileDescriptorProto, FileDescriptorSet};
use prost_reflect::{DescriptorPool, FileDescriptor};
use protox::file::{File, FileResolver, GoogleFileResolver};

use super::imports::check_public_imports;
use super::simplify::{check_syntax, simplify};

/// The file that defines the options.
const DESCRIPTOR_FILE: &str = "google/protobuf/descriptor.proto";

/// The name of the main file in errors.
pub(super) const FILE_NAME: &str = "schema";

/// Gives the compiler the supplied files, the common types and the well-known types.
#[derive(Clone)]
struct Files(BTreeMap<String, FileDescriptorProto>);

impl FileResolver for Files {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        if let Some(file) = self.0.get(name) {
            return Ok(File::from_file_descriptor_proto(file.clone()));
        }
        let mut common =
            include_str!("common.txt").split("\n# ").filter_map(|it| it.split_once('\n'));
        let Some((_, text)) = common.find(|it| it.0 == name) else {
            return GoogleFileResolver::new().open_file(name);
        };
        let package = name.rsplit_once('/').unwrap_or_default().0.replace('/', ".");
        File::from_source(name, &format!("syntax = 'proto3'; package {package}; {text}"))
    }
}

/// Compiles the text of the file `name`. The caller limits the size of the texts and the number of imports.
pub fn compile_proto(
    name: &str,
    text: &str,
    imports: &BTreeMap<String, String>,
) -> Result<DescriptorPool, String> {
    let mut files = BTreeMap::new();
    for (name, text) in imports.iter().filter(|it| !is_built_in(it.0)) {
        files.insert(name.clone(), parse(name, text)?);
    }
    files.insert(name.to_owned(), parse(name, text)?);
    check_public_imports(&Vec::from_iter(files.values()))?;
    let files = Files(files);
    let mut opened = vec![name];
    let start = |names: &[&str]| {
        let mut compiler = protox::Compiler::with_file_resolver(files.clone());
        compiler.open_files(names).map_err(describe)?;
        Ok::<_, String>(compiler)
    };
    let mut compiler = start(&opened)?;
    // An `Any` can hold the messages of files that nothing imports. Stored formats may have such files that do not compile.
    if compiler.descriptor_pool().get_message_by_name("google.protobuf.Any").is_some() {
        for name in imports.keys() {
            match compiler.open_file(name) {
                Ok(_) => opened.push(name),
                // After an error, the compiler's table of extensions is damaged.
                Err(_) => compiler = start(&opened)?,
            }
        }
    }
    Ok(compiler.descriptor_pool())
}

/// Compiles the main file of a schema. `list` is the field in which the user supplies imports.
pub(super) fn compile_main(
    text: &str,
    imports: &BTreeMap<String, String>,
    list: &str,
) -> Result<FileDescriptor, String> {
    let pool = compile_proto(FILE_NAME, text, imports).map_err(|why| {
        if why.ends_with("not found") { format!("{why}; add it to `{list}`") } else { why }
    })?;
    Ok(pool.get_file_by_name(FILE_NAME).expect("the compiler has opened the main file"))
}

/// The paths that a file imports, without those of the well-known types.
pub fn proto_imports(name: &str, text: &str) -> Result<Vec<String>, String> {
    let mut paths = parse(name, text)?.dependency;
    paths.retain(|path| !is_built_in(path));
    Ok(paths)
}

/// Reads the output of `protoc --descriptor_set_out`.
pub fn read_descriptor_set(bytes: &[u8]) -> Result<DescriptorPool, String> {
    let mut set = FileDescriptorSet::decode(bytes).map_err(|why| why.to_string())?;
    for file in &mut set.file {
        if file.name() == DESCRIPTOR_FILE {
            let built_in = GoogleFileResolver::new().open_file(DESCRIPTOR_FILE);
            *file = FileDescriptorProto::from(built_in.map_err(describe)?);
        } else {
            simplify(file)?;
        }
    }
    check_public_imports(&Vec::from_iter(&set.file))?;
    DescriptorPool::from_file_descriptor_set(set).map_err(|why| why.to_string())
}

/// Whether this is a file of the well-known types. An import cannot replace it.
pub(super) fn is_built_in(name: &str) -> bool {
    GoogleFileResolver::new().open_file(name).is_ok()
}

fn parse(name: &str, text: &str) -> Result<FileDescriptorProto, String> {
    let mut file = parse_whole(name, text)?;
    simplify(&mut file).map(|()| file)
}

/// The result also has the parts that the compiler must not get.
pub(super) fn parse_whole(name: &str, text: &str) -> Result<FileDescriptorProto, String> {
    let file = File::from_source(name, protocol::text::unmarked(text)).map_err(describe);
    if file.as_ref().is_err_and(|why| why.contains("'package'") && why.ends_with("found 'edition'"))
    {
        check_syntax(name, Some("editions"))?;
    }
    file.map(FileDescriptorProto::from)
}

/// Only the debug form of an error names the line.
fn describe(error: protox::Error) -> String {
    format!("{:.1000}", format!("{error:?}"))
}
