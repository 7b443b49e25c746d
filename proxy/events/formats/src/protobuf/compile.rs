//! Compiles Protobuf schemas that users have supplied, without access to files.

use std::collections::BTreeMap;

use prost::Message as _;
use prost_reflect::DescriptorPool;
use prost_reflect::prost_types::{FileDescriptorProto, FileDescriptorSet};
use protox::file::{File, FileResolver, GoogleFileResolver};

use super::imports::check_public_imports;
use super::simplify::simplify;

/// The file that defines the options.
const DESCRIPTOR_FILE: &str = "google/protobuf/descriptor.proto";

/// Gives the compiler the well-known types and the supplied files.
struct Files(BTreeMap<String, FileDescriptorProto>);

impl FileResolver for Files {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        match self.0.get(name) {
            Some(file) => Ok(File::from_file_descriptor_proto(file.clone())),
            None => GoogleFileResolver::new().open_file(name),
        }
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
    let mut compiler = protox::Compiler::with_file_resolver(Files(files));
    compiler.open_file(name).map_err(describe)?;
    Ok(compiler.descriptor_pool())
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
    let file = File::from_source(name, text.trim_start_matches('\u{feff}'));
    let mut file = FileDescriptorProto::from(file.map_err(describe)?);
    simplify(&mut file).map(|()| file)
}

/// Only the debug form of an error names the line.
fn describe(error: protox::Error) -> String {
    format!("{:.1000}", format!("{error:?}"))
}
