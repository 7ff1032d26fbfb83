# Adds shared history to the three servers of srpnode.yml: each gets NATS and the HTTP service.
#   ansible-playbook --inventory inventory.ini --user root srpnode.yml history.yml
# The first run writes a password to nats.password beside this file. Keep it for later runs.
- name: History on NATS JetStream
  hosts: all
  become: true
  serial: 1
  vars:
    application: chat
    retention: 7d
    url_hosts: "{{ groups['all'] }}"  # add any other name that clients have in their URL
    addresses: "{{ groups['all'] | map('extract', hostvars, 'private_address') | list }}"
    password: "{{ lookup('password', playbook_dir + '/nats.password', chars=['hexdigits'], length=40) }}"
  tasks:
    - name: Install the packages
      ansible.builtin.apt:
        name: [adduser, nats-server, srpnode-web]

    - name: Let the servers reach each other's NATS
      ansible.builtin.command: ufw allow proto tcp from {{ item }} to {{ private_address }} port 4222,6222
      loop: "{{ addresses }}"
      register: firewall
      changed_when: "'added' in firewall.stdout"

    - name: Create the directory of JetStream
      ansible.builtin.file:
        path: /var/lib/nats
        state: directory
        owner: nats
        mode: "0700"

    - name: Create the drop-in directory of NATS
      ansible.builtin.file:
        path: /etc/systemd/system/nats-server.service.d
        state: directory
        mode: "0755"

    - name: Restart NATS after a crash, or until its address exists
      ansible.builtin.copy:
        content: |
          [Service]
          Restart=always
          RestartSec=3s
        dest: /etc/systemd/system/nats-server.service.d/restart.conf
        mode: "0644"
      notify: Restart NATS

    - name: Configure NATS
      ansible.builtin.copy:
        content: |
          server_name: "{{ inventory_hostname }}"
          listen: "{{ private_address }}:4222"
          authorization { user: srpnode, password: "{{ password }}" }
          jetstream { store_dir: "/var/lib/nats" }
          cluster {
            name: srpnode
            listen: "{{ private_address }}:6222"
            authorization { user: route, password: "{{ password }}" }
            routes: [
          {% for address in addresses %}
              "nats://route:{{ password }}@{{ address }}:6222"
          {% endfor %}
            ]
          }
        dest: /etc/nats-server.conf
        group: nats
        mode: "0640"
      diff: false
      notify: Restart NATS

    - name: Give the password to the HTTP service
      ansible.builtin.copy:
        content: "srpnode:{{ password }}\n"
        dest: /etc/srpnode-nats.secret
        group: srpnode-http
        mode: "0640"
      diff: false
      notify: Restart srpnode

    - name: Turn history on
      ansible.builtin.copy:
        content: |
          [history]
          engine = "nats://{{ private_address }}, nats://{{ addresses | reject('eq', private_address) | join(', nats://') }}"
          credentials_file = "/etc/srpnode-nats.secret"
          hosts = {{ url_hosts | to_json }}

          [[application]]
          name = "{{ application }}"
          history = "{{ retention }}"
        dest: /etc/srpnode.toml.d/history.toml
        mode: "0644"
      notify: Restart srpnode

  handlers:
    - name: Restart NATS
      ansible.builtin.systemd:
        name: nats-server
        state: restarted
        enabled: true
        daemon_reload: true

    - name: Restart srpnode
      ansible.builtin.service:
        name: srpnode
        state: restarted
