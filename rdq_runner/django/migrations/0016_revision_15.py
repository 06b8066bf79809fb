from django.db import migrations

from rdq_runner.django.migrations import InstallSchema


class Migration(migrations.Migration):
    dependencies = (("rdq", "0015_revision_14"),)
    operations = (InstallSchema(15),)
