from django.db import migrations

from rdq_runner.django.migrations import InstallSchema


class Migration(migrations.Migration):
    dependencies = (("rdq", "0036_revision_35"),)
    operations = (InstallSchema(36),)
