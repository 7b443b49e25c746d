//! Limits the public imports of Protobuf files. The compiler follows every path through them, also around a cycle.

use std::collections::HashMap;

use prost_reflect::prost_types::FileDescriptorProto;

const DEPTH_MAX: usize = 64;
const STEPS_MAX: usize = 1_000_000;

struct Walk<'f> {
    files: HashMap<&'f str, &'f FileDescriptorProto>,
    steps: usize,
}

pub(super) fn check_public_imports(files: &[&FileDescriptorProto]) -> Result<(), String> {
    let mut walk =
        Walk { files: files.iter().map(|file| (file.name(), *file)).collect(), steps: 0 };
    for name in files.iter().flat_map(|file| &file.dependency) {
        if !walk.is_within_limits(name, 0) {
            return Err(format!(
                "the public imports of `{name:.200}` form a cycle, are nested more than {DEPTH_MAX} levels deep, or \
                 repeat too often; replace `import public` with `import`"
            ));
        }
    }
    Ok(())
}

impl Walk<'_> {
    fn is_within_limits(&mut self, name: &str, depth: usize) -> bool {
        let Some(file) = self.files.get(name).copied() else { return true };
        self.steps += file.dependency.len() * (1 + file.public_dependency.len());
        if depth > DEPTH_MAX || self.steps > STEPS_MAX {
            return false;
        }
        let indexes =
            file.public_dependency.iter().filter_map(|index| usize::try_from(*index).ok());
        let mut public = indexes.filter_map(|index| file.dependency.get(index));
        public.all(|name| self.is_within_limits(name, depth + 1))
    }
}
