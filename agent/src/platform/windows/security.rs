//! Reads and builds access control lists. The agent trusts the system, the administrators and its own user.

use std::ffi::c_void;
use std::io;
use std::os::windows::io::AsRawHandle as _;
use std::path::Path;
use std::ptr::null_mut;

use windows_sys::Win32::Foundation::LocalFree;
use windows_sys::Win32::Security::Authorization::{
    ConvertSidToStringSidW, ConvertStringSecurityDescriptorToSecurityDescriptorW, GetNamedSecurityInfoW,
    SDDL_REVISION_1, SE_FILE_OBJECT,
};
use windows_sys::Win32::Security::{
    ACCESS_ALLOWED_ACE, DACL_SECURITY_INFORMATION, GetAce, GetTokenInformation, INHERIT_ONLY_ACE,
    OWNER_SECURITY_INFORMATION, PSID, SECURITY_ATTRIBUTES, TOKEN_QUERY, TOKEN_USER, TokenUser,
};
use windows_sys::Win32::System::SystemServices::{ACCESS_ALLOWED_ACE_TYPE, ACCESS_ALLOWED_CALLBACK_ACE_TYPE};
use windows_sys::Win32::System::Threading::{GetCurrentProcess, OpenProcessToken};

use super::win32::{check, check_code, owned, size, text_at, wide};

const SYSTEM: &str = "S-1-5-18";
const ADMINISTRATORS: &str = "S-1-5-32-544";
/// The owner of the programs of Windows.
const TRUSTED_INSTALLER: &str = "S-1-5-80-956008885-3418522649-1831038044-1853292631-2271478464";
/// Stands for the owner of a file, who is checked separately.
const OWNER_RIGHTS: &str = "S-1-3-4";

/// Memory that Windows has allocated for its caller.
struct LocalMemory(*mut c_void);

impl Drop for LocalMemory {
    fn drop(&mut self) {
        // SAFETY: The pointer is null, or from `LocalAlloc` and used nowhere else.
        unsafe { LocalFree(self.0) };
    }
}

/// # Safety
///
/// `sid` must point to a security identifier.
unsafe fn sid_text(sid: PSID) -> io::Result<String> {
    let mut text = null_mut();
    // SAFETY: On success, `text` is a terminated string that this function owns.
    unsafe {
        check(ConvertSidToStringSidW(sid, &raw mut text))?;
        let _text = LocalMemory(text.cast());
        Ok(text_at(text))
    }
}

fn own_user() -> io::Result<String> {
    // Enough for the structure and the longest identifier, and aligned for its pointer.
    let mut buffer = [0_u64; 16];
    let (mut token, mut len) = (null_mut(), 0);
    // SAFETY: The size is that of the buffer. On success, it begins with a `TOKEN_USER` that points into it.
    unsafe {
        check(OpenProcessToken(GetCurrentProcess(), TOKEN_QUERY, &raw mut token))?;
        let token = owned(token)?;
        let bytes = size_of_val(&buffer) as u32;
        check(GetTokenInformation(
            token.as_raw_handle(),
            TokenUser,
            buffer.as_mut_ptr().cast(),
            bytes,
            &raw mut len,
        ))?;
        sid_text(buffer.as_ptr().cast::<TOKEN_USER>().read().User.Sid)
    }
}

/// Whether an account that is not trusted owns a file, or has any of these rights to it.
pub(super) fn is_open_to_others(path: &Path, rights: u32) -> io::Result<bool> {
    let (mut owner, mut list, mut descriptor) = (null_mut(), null_mut(), LocalMemory(null_mut()));
    let parts = OWNER_SECURITY_INFORMATION | DACL_SECURITY_INFORMATION;
    // SAFETY: The name is terminated. `owner` and `list` point into the descriptor, which lives to the end.
    check_code(unsafe {
        GetNamedSecurityInfoW(
            wide(path).as_ptr(),
            SE_FILE_OBJECT,
            parts,
            &raw mut owner,
            null_mut(),
            &raw mut list,
            null_mut(),
            &raw mut descriptor.0,
        )
    })?;
    // Without a list, everyone has all rights.
    if owner.is_null() || list.is_null() {
        return Ok(true);
    }

    let mut accounts = vec![owner];
    // SAFETY: `GetAce` points to an entry of the list. All entries have a header, and both of these types have this layout.
    unsafe {
        for at in 0..(*list).AceCount {
            let mut entry = null_mut();
            check(GetAce(list, at.into(), &raw mut entry))?;
            let entry = entry.cast::<ACCESS_ALLOWED_ACE>();
            let header = (*entry).Header;
            let allows =
                [ACCESS_ALLOWED_ACE_TYPE, ACCESS_ALLOWED_CALLBACK_ACE_TYPE].contains(&header.AceType.into());
            if allows && u32::from(header.AceFlags) & INHERIT_ONLY_ACE == 0 && (*entry).Mask & rights != 0 {
                accounts.push((&raw mut (*entry).SidStart).cast());
            }
        }
    }

    let user = own_user()?;
    for account in accounts {
        // SAFETY: It points into the descriptor.
        let account = unsafe { sid_text(account) }?;
        if ![SYSTEM, ADMINISTRATORS, TRUSTED_INSTALLER, OWNER_RIGHTS, &user].contains(&&account[..]) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Calls `create` with the attributes of an object that only trusted accounts can open. Its children inherit that.
pub(super) fn with_private_attributes<T>(
    create: impl FnOnce(*mut SECURITY_ATTRIBUTES) -> io::Result<T>,
) -> io::Result<T> {
    let entries = [SYSTEM, ADMINISTRATORS, &own_user()?].map(|account| format!("(A;OICI;FA;;;{account})"));
    let text = wide(format!("D:P{}", entries.concat()));
    let mut descriptor = LocalMemory(null_mut());
    // SAFETY: The text is terminated, and the size is optional.
    check(unsafe {
        ConvertStringSecurityDescriptorToSecurityDescriptorW(
            text.as_ptr(),
            SDDL_REVISION_1,
            &raw mut descriptor.0,
            null_mut(),
        )
    })?;
    create(&mut SECURITY_ATTRIBUTES {
        nLength: size::<SECURITY_ATTRIBUTES>(),
        lpSecurityDescriptor: descriptor.0,
        bInheritHandle: 0,
    })
}
