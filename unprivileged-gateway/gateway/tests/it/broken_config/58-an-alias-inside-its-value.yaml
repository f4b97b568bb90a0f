storage: &it { max: *it }
