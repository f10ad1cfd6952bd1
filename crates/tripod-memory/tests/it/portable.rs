//! What a system lacks is reported, and never pretended.

#[test]
#[cfg(feature = "sealed")]
fn the_posture_names_missing_secret_memory_and_exposure_to_dumps() {
    use tripod_memory::sealed::{PageProtection, Vault};

    let memory = crate::manager(64 << 20);
    let posture = Vault::builder(memory.root()).build().unwrap().posture();
    let text = posture.to_string();
    let is_portable = tripod_os::portable::is_selected();
    assert_eq!(text.contains("core dumps"), is_portable && !cfg!(target_os = "freebsd"), "{text}");
    if is_portable {
        assert!(
            text.starts_with("keys in locked pages") && text.contains("refused: memfd_secret"),
            "{text}"
        );
        Vault::builder(memory.root()).require(PageProtection::SecretMemory).build().unwrap_err();
    }
}

#[test]
#[cfg(feature = "protected")]
fn only_linux_accepts_a_pool_that_survives_poison() {
    crate::own_process::alone("portable::only_linux_accepts_a_pool_that_survives_poison", || {
        let memory = crate::manager(64 << 20);
        let builder = tripod_memory::protected::ProtectedPool::builder("test", memory.root());
        let built = builder.blocks(16).survive_poison(true).build();
        assert_eq!(built.is_err(), tripod_os::portable::is_selected());
    });
}
