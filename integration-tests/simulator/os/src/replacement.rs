//! The macro with which this crate replaces a function of the C library.

/// Defines a function in place of the C library's. Only threads of the simulation run the body, which can call the
/// original under the name `$real`.
macro_rules! replace {
    ($(
        $(#[$attribute:meta])*
        fn $name:ident($($argument:ident: $type:ty),*) -> $result:ty, $real:ident $body:block
    )*) => {$(
        $(#[$attribute])*
        #[unsafe(no_mangle)]
        unsafe extern "C" fn $name($($argument: $type),*) -> $result {
            use std::ffi::{CStr, c_void};
            use std::sync::atomic::AtomicPtr;

            type Function = unsafe extern "C" fn($($type),*) -> $result;
            static ADDRESS: AtomicPtr<c_void> = AtomicPtr::new(std::ptr::null_mut());
            const NAME: &CStr = match CStr::from_bytes_with_nul(concat!(stringify!($name), "\0").as_bytes()) {
                Ok(name) => name,
                Err(_) => unreachable!(),
            };

            let address = $crate::system::original(NAME, &ADDRESS);
            // SAFETY: the C library's function of this name has this signature.
            let $real = unsafe { std::mem::transmute::<*mut c_void, Function>(address) };
            if !$crate::turns::is_simulated() {
                // SAFETY: the caller keeps the contract of the original.
                return unsafe { $real($($argument),*) };
            }
            $body
        }
    )*};
}
pub(crate) use replace;
