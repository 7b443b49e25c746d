//! The replaced functions that set up TCP connections. Reads and writes need no replacement.
//!
//! Each `unsafe` block here relies on the caller's duty to pass what the original function needs.

#![expect(clippy::undocumented_unsafe_blocks, reason = "they all have the reason above")]

use std::ffi::{c_int, c_void};
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};

use libc::{sockaddr, sockaddr_in, socklen_t};

use crate::network::Network;
use crate::replacement::replace;
use crate::system::fail;
use crate::turns::{self, with_state};

replace! {
    /// Refuses all kinds but TCP over IPv4, so nothing can reach a real network.
    fn socket(domain: c_int, kind: c_int, protocol: c_int) -> c_int, real {
        let flags = libc::SOCK_NONBLOCK | libc::SOCK_CLOEXEC;
        if domain != libc::AF_INET || kind & !flags != libc::SOCK_STREAM {
            return fail(libc::EAFNOSUPPORT);
        }
        let process = turns::process();
        let host = with_state(|state| state.threads.processes[process.0].host);
        call(|network| network.open(process, host))
    }

    fn bind(socket: c_int, address: *const sockaddr, length: socklen_t) -> c_int, real {
        let port = unsafe { read_address(address) }.port();
        call(|network| network.bind(socket, port).map(|()| 0))
    }

    fn listen(socket: c_int, backlog: c_int) -> c_int, real {
        call(|network| network.listen(socket).map(|()| 0))
    }

    fn connect(socket: c_int, address: *const sockaddr, length: socklen_t) -> c_int, real {
        let address = unsafe { read_address(address) };
        call(|network| network.connect(socket, address).map(|()| 0))
    }

    fn accept4(listener: c_int, address: *mut sockaddr, length: *mut socklen_t, flags: c_int) -> c_int, real {
        call(|network| {
            let socket = network.accept(listener)?;
            unsafe { write_address(network.addresses(socket)?.remote, address, length) };
            Ok(socket)
        })
    }

    fn getsockname(socket: c_int, address: *mut sockaddr, length: *mut socklen_t) -> c_int, real {
        call(|network| Ok(unsafe { write_address(network.addresses(socket)?.local, address, length) }))
    }

    fn getpeername(socket: c_int, address: *mut sockaddr, length: *mut socklen_t) -> c_int, real {
        call(|network| Ok(unsafe { write_address(network.addresses(socket)?.remote, address, length) }))
    }

    fn setsockopt(socket: c_int, level: c_int, name: c_int, value: *const c_void, length: socklen_t) -> c_int, real {
        0
    }
}

fn call(work: impl FnOnce(&mut Network) -> io::Result<c_int>) -> c_int {
    let result = with_state(|state| work(&mut state.network));
    result.unwrap_or_else(|error| fail(error.raw_os_error().unwrap_or(libc::EIO)))
}

unsafe fn read_address(address: *const sockaddr) -> SocketAddrV4 {
    let address = unsafe { address.cast::<sockaddr_in>().read_unaligned() };
    let host = Ipv4Addr::from(u32::from_be(address.sin_addr.s_addr));
    SocketAddrV4::new(host, u16::from_be(address.sin_port))
}

unsafe fn write_address(value: SocketAddrV4, to: *mut sockaddr, length: *mut socklen_t) -> c_int {
    let value = sockaddr_in {
        sin_family: libc::AF_INET as _,
        sin_port: value.port().to_be(),
        sin_addr: libc::in_addr { s_addr: u32::from(*value.ip()).to_be() },
        sin_zero: [0; 8],
    };
    if !to.is_null() {
        unsafe { to.cast::<sockaddr_in>().write_unaligned(value) };
        unsafe { length.write(size_of_val(&value) as _) };
    }
    0
}
